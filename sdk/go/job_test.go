package everlock_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
)

// With this period, a machine that stands by asks again after about two seconds.
const period = 100 * time.Second

var errOfJob = errors.New("the job has failed")

func failing(context.Context, uint64) error { return errOfJob }

func untilLost(ctx context.Context, _ uint64) error { <-ctx.Done(); return nil }

func lastRun(t *testing.T, client *everlock.Client, name string) everlock.Run {
	t.Helper()
	run := statusOf(t, client, name).LastRun
	if run == nil {
		t.Fatal("no run is recorded for", name)
	}
	return *run
}

// runs reports whether a job that succeeds has run.
func runs(t *testing.T, client *everlock.Client, name string, period time.Duration, options ...everlock.Option) bool {
	t.Helper()
	hasRun, err := client.RunJob(t.Context(), name, period, nothing, options...)
	is(t, err, nil)
	return hasRun
}

func through(t *testing.T, url string, relay roundTripper) *everlock.Client {
	client, err := everlock.New(everlock.Config{URLs: []string{url}, Transport: relay})
	is(t, err, nil)
	return client
}

func TestAJobRunsOnceAndTellsHowItEnded(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		equal(t, statusOf(t, client, "good").LastRun, nil)
		hasRun, err := client.RunJob(t.Context(), "good", period, func(context.Context, uint64) error {
			run := lastRun(t, client, "good")
			equal(t, []any{run.Outcome, run.EndedAt.IsZero(), runs(t, client, "good", period)}, []any{"running", true, false})
			return nil
		}, everlock.Note("web-1"))
		equal(t, []any{hasRun, err, runs(t, client, "good", period)}, []any{true, nil, false})
		run := lastRun(t, client, "good")
		equal(t, []any{run.Outcome, run.Note, run.Period, run.SucceededAt}, []any{"succeeded", "web-1", period, run.EndedAt})
		equal(t, time.Since(run.StartedAt).Abs() < patience && !run.EndedAt.Before(run.StartedAt), true)

		// A busy lock inside the job is no skip.
		hasRun, err = client.RunJob(t.Context(), "bad", period, func(context.Context, uint64) error { return everlock.ErrHeld })
		is(t, err, everlock.ErrHeld)
		run = lastRun(t, client, "bad")
		equal(t, []any{hasRun, run.Outcome, run.SucceededAt.IsZero(), runs(t, client, "bad", period)}, []any{true, "failed", true, false})

		func() {
			defer func() { equal(t, recover(), "in the job") }()
			_, _ = client.RunJob(t.Context(), "panic", period, func(context.Context, uint64) error { panic("in the job") })
		}()
		equal(t, lastRun(t, client, "panic").Outcome, "failed")

		lock, err := client.StartJob(t.Context(), "unknown", period)
		is(t, err, nil)
		is(t, lock.SetTimeLimit(t.Context(), time.Hour), everlock.ErrInvalid)
		is(t, lock.Unlock(t.Context()), nil)
		_, err = client.StartJob(t.Context(), "unknown", period)
		is(t, err, everlock.ErrHeld)
		equal(t, lastRun(t, client, "unknown").Outcome, "ended")

		_, err = client.RunJob(t.Context(), "slow", period, untilLost, everlock.Lease(2*time.Second), everlock.MaxHold(time.Millisecond))
		is(t, err, everlock.ErrLost)
		run = lastRun(t, client, "slow")
		equal(t, []any{run.Outcome, run.Reason, runs(t, client, "slow", period)}, []any{"stopped", "held_too_long", false})
	})
}

func TestAJobRunsAgainInItsNextPeriod(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		equal(t, runs(t, client, "a", time.Second), true)
		success := lastRun(t, client, "a").EndedAt
		eventually(t, "it is overdue", func() bool { return lastRun(t, client, "a").Overdue })
		_, err := client.RunJob(t.Context(), "a", time.Second, failing)
		is(t, err, errOfJob)
		run := lastRun(t, client, "a")
		equal(t, []any{run.Outcome, run.SucceededAt, run.SinceSuccess > 0}, []any{"failed", success, true})
	})
}

func TestOtherMachinesRepeatAFailedRun(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		// Four machines start a job, of which so many runs fail.
		story := func(name string, failures int64) []any {
			var begun, going atomic.Int64
			var machines sync.WaitGroup
			for range 4 {
				machines.Go(func() {
					_, err := client.RunJob(t.Context(), name, period, func(context.Context, uint64) error {
						defer going.Add(-1)
						if going.Add(1) > 1 {
							t.Error("two runs overlap")
						}
						time.Sleep(500 * time.Millisecond)
						if begun.Add(1) <= failures {
							return errOfJob
						}
						return nil
					}, everlock.Retries(2))
					if err != nil && !errors.Is(err, errOfJob) {
						t.Error(err)
					}
				})
			}
			machines.Wait()
			run := lastRun(t, client, name)
			return []any{begun.Load(), run.Outcome, run.Retry, runs(t, client, name, period, everlock.Retries(2))}
		}
		equal(t, story("mended", 1), []any{int64(2), "succeeded", 1, false})
		equal(t, story("broken", 9), []any{int64(3), "failed", 2, false})
	})
}

func TestAContextEndsAStandby(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		_, err := client.RunJob(t.Context(), "a", period, func(ctx context.Context, _ uint64) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := client.RunJob(ctx, "a", period, failing, everlock.Retries(1))
			return err
		}, everlock.Retries(1))
		is(t, err, context.DeadlineExceeded)
	})
}

func TestARevokedRunIsStoppedAndFreesItsPeriod(t *testing.T) {
	t.Parallel()
	proxy := startCluster(t, 3).startProxy(t)
	client := connect(t, proxy.url())
	_, err := client.RunJob(t.Context(), "a", period, func(ctx context.Context, token uint64) error {
		proxy.ask(t, "revoke", "a")
		return untilLost(ctx, token)
	}, everlock.Lease(6*time.Second))
	is(t, err, everlock.ErrLost)
	run := lastRun(t, client, "a")
	equal(t, []any{run.Outcome, run.Reason, runs(t, client, "a", period)}, []any{"stopped", "revoked", true})
}

func TestTheRunOfAMachineThatIsCutOffIsAbandonedAndRepeated(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	doomed, other := nodes.startProxy(t), connect(t, nodes.startProxy(t).url())
	_, err := connect(t, doomed.url()).RunJob(t.Context(), "a", period, func(context.Context, uint64) error {
		doomed.kill()
		eventually(t, "it is abandoned", func() bool { return lastRun(t, other, "a").Outcome == "abandoned" })
		return nil
	}, everlock.Retries(1), everlock.Lease(3*time.Second))
	is(t, err, everlock.ErrLost)
	equal(t, []any{runs(t, other, "a", period, everlock.Retries(1)), lastRun(t, other, "a").Retry}, []any{true, 1})
}

func TestAJobOutlastsOutages(t *testing.T) {
	t.Parallel()
	url := startCluster(t, 1).startProxy(t).url()
	var acquires atomic.Int64
	var losesReleases atomic.Bool
	// The first acquires are granted, and lose their responses.
	client := through(t, url, func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "release") && losesReleases.Load() {
			return nil, io.ErrUnexpectedEOF
		}
		response, err := http.DefaultTransport.RoundTrip(r)
		if err == nil && strings.HasSuffix(r.URL.Path, "acquire") && acquires.Add(1) <= 6 {
			return nil, errors.Join(io.ErrUnexpectedEOF, response.Body.Close())
		}
		return response, err
	})
	losesReleases.Store(true)
	equal(t, runs(t, client, "a", time.Hour, everlock.Retries(1)), true)
	losesReleases.Store(false)
	eventually(t, "the outcome arrives", func() bool { return lastRun(t, client, "a").Outcome == "succeeded" })
	equal(t, lastRun(t, client, "a").Retry, 0)

	began := time.Now()
	hasRun, err := connect(t, newServer(t).url()).RunJob(t.Context(), "a", 8*time.Second, nothing)
	is(t, err, everlock.ErrUnavailable)
	equal(t, []any{hasRun, time.Since(began) >= time.Second}, []any{false, true})
}

func TestAJobDoesNotRunThroughAProxyThatIgnoresItsPeriod(t *testing.T) {
	t.Parallel()
	client := through(t, startCluster(t, 1).startProxy(t).url(), func(r *http.Request) (*http.Response, error) {
		body, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(bytes.Replace(body, []byte("period"), []byte("unused"), 1)))
		return http.DefaultTransport.RoundTrip(r)
	})
	hasRun, err := client.RunJob(t.Context(), "a", period, nothing, everlock.Lease(30*time.Second))
	is(t, err, everlock.ErrInvalid)
	equal(t, []any{hasRun, strings.Contains(err.Error(), "upgrade it")}, []any{false, true})
	is(t, client.Do(t.Context(), "a", nothing, everlock.Wait(15*time.Second)), nil)
}

func TestAJobRefusesWrongSettingsWithoutARequest(t *testing.T) {
	t.Parallel()
	client := connect(t, newServer(t).url())
	for _, wrong := range []time.Duration{0, -time.Hour, time.Second - 1, 62*24*time.Hour + 1} {
		_, err := client.RunJob(t.Context(), "a", wrong, nothing)
		is(t, err, everlock.ErrInvalid)
	}
	for _, option := range []everlock.Option{
		everlock.Retries(-1), everlock.Retries(11), everlock.Wait(0), everlock.MinHold(time.Hour), everlock.FIFO(),
		everlock.Shared(), everlock.Permits(2), everlock.Also("b"), everlock.TimeLimit(time.Hour),
	} {
		_, err := client.RunJob(t.Context(), "a", time.Second, nothing, option)
		is(t, err, everlock.ErrInvalid)
	}
	_, err := client.StartJob(t.Context(), "a", time.Second, everlock.Retries(1))
	is(t, err, everlock.ErrInvalid)
	is(t, try(t, client, "a", everlock.Retries(1)), everlock.ErrInvalid)
}
