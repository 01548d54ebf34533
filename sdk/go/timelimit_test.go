package everlock_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
)

func awaitLimit(t *testing.T, lock *everlock.Lock) {
	t.Helper()
	eventually(t, "the lock ends", func() bool { return lock.Context().Err() != nil })
	is(t, context.Cause(lock.Context()), everlock.ErrTimeLimit)
	is(t, lock.SetTimeLimit(t.Context(), time.Hour), everlock.ErrTimeLimit)
	is(t, lock.SetTimeLimit(lock.Context(), time.Hour), everlock.ErrTimeLimit)
	is(t, lock.Unlock(t.Context()), everlock.ErrLost)
}

func isRefused(t *testing.T, err error, cause string) {
	t.Helper()
	if is(t, err, everlock.ErrInvalid); !strings.Contains(err.Error(), cause) {
		t.Fatalf("the error %q lacks %q", err, cause)
	}
}

// recordLeases returns a client, and a function that takes the leases of its requests so far.
func recordLeases(t *testing.T, proxy *server) (*everlock.Client, func() []int64) {
	var mu sync.Mutex
	var leases []int64
	record := func(r *http.Request) (*http.Response, error) {
		text, _ := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(text))
		var fields struct{ Lease int64 }
		mu.Lock()
		err := json.Unmarshal(text, &fields)
		leases = append(leases, fields.Lease)
		mu.Unlock()
		if err != nil {
			return nil, err
		}
		return http.DefaultTransport.RoundTrip(r)
	}
	return connectWith(t, proxy, everlock.Config{Transport: roundTripper(record)}), func() (taken []int64) {
		mu.Lock()
		defer mu.Unlock()
		taken, leases = leases, nil
		return taken
	}
}

func TestEachKindEndsAtItsTimeLimit(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		var locks []*everlock.Lock
		for i, kind := range [][]everlock.Option{
			nil, {everlock.Also("other")}, {everlock.Shared()}, {everlock.Permits(3), everlock.Take(2)}, {everlock.FIFO()},
			{everlock.MinHold(3 * time.Second)},
		} {
			lock := take(t, client, fmt.Sprint(i), append(kind, everlock.Lease(time.Hour), everlock.TimeLimit(3*time.Second))...)
			equal(t, lock.Remaining() <= 3*time.Second, true)
			locks = append(locks, lock)
		}
		for i, lock := range locks {
			take(t, client, fmt.Sprint(i))
			equal(t, lock.Remaining(), 0)
			awaitLimit(t, lock)
		}
	})
}

func TestATimeLimitMovesButTakesBackNoValidity(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		later := take(t, client, "later", everlock.Lease(time.Hour), everlock.TimeLimit(time.Minute))
		is(t, later.SetTimeLimit(t.Context(), 1<<63-1), nil)
		equal(t, later.Remaining().Round(10*time.Minute), time.Hour)
		is(t, later.Unlock(t.Context()), nil)
		isRefused(t, later.SetTimeLimit(t.Context(), time.Hour), "released")

		closer := take(t, client, "closer", everlock.Lease(5*time.Second))
		promised := time.Now().Add(closer.Remaining())
		is(t, closer.SetTimeLimit(t.Context(), 10*time.Millisecond), nil)
		<-closer.Context().Done()
		equal(t, time.Until(promised) < 5*time.Millisecond, true)
		awaitLimit(t, closer)
	})
}

func TestABadTimeLimitSendsNothing(t *testing.T) {
	t.Parallel()
	real, sent := recordLeases(t, startCluster(t, 1).startProxy(t))
	for _, client := range []*everlock.Client{real, new(everlock.Fake).Client()} {
		long, limit := everlock.Lease(5*time.Minute), everlock.TimeLimit(time.Minute)
		plain, bounded := take(t, client, "a", long), take(t, client, "b", long, everlock.MaxHold(time.Hour))
		kept := take(t, client, "c", long, everlock.MinHold(time.Hour))
		sent()
		for _, d := range []time.Duration{0, -time.Second, 9 * time.Millisecond} {
			isRefused(t, try(t, client, "d", everlock.TimeLimit(d)), "at least 10ms")
			isRefused(t, plain.SetTimeLimit(t.Context(), d), "at least 10ms")
		}
		isRefused(t, try(t, client, "d", limit, everlock.MaxHold(time.Hour)), "MaxHold")
		isRefused(t, try(t, client, "d", limit, everlock.MinHold(time.Hour)), "MinHold")
		isRefused(t, bounded.SetTimeLimit(t.Context(), time.Minute), "MaxHold")
		isRefused(t, kept.SetTimeLimit(t.Context(), time.Minute), "MinHold")
		isRefused(t, new(everlock.Lock).SetTimeLimit(t.Context(), time.Minute), "released")
		equal(t, sent(), nil)
	}
}

func TestNoRequestReachesBeyondTheTimeLimit(t *testing.T) {
	t.Parallel()
	client, sent := recordLeases(t, startCluster(t, 1).startProxy(t))
	lock := take(t, client, "a", everlock.Lease(5*time.Minute), everlock.TimeLimit(time.Minute))
	is(t, lock.SetTimeLimit(t.Context(), 2*time.Minute), nil)
	is(t, lock.SetTimeLimit(t.Context(), time.Hour), nil)
	leases := sent()
	equal(t, []int64{int64(len(leases)), leases[0], leases[2]}, []int64{3, 60_000, 300_000})
	equal(t, 60_000 < leases[1] && leases[1] <= 120_000, true)
}

func TestALateResponseNeitherConfirmsNorOutlastsALaterLimit(t *testing.T) {
	t.Parallel()
	var renewals atomic.Int64
	proxy, answered, resume := startCluster(t, 1, "--max-lease=12h").startProxy(t), make(chan struct{}), make(chan struct{})
	holdFirst := func(r *http.Request) (*http.Response, error) {
		response, err := http.DefaultTransport.RoundTrip(r)
		if strings.HasSuffix(r.URL.Path, "extend") && renewals.Add(1) == 1 {
			close(answered)
			<-resume
		}
		return response, err
	}
	client := connectWith(t, proxy, everlock.Config{Transport: roundTripper(holdFirst)})
	lock := take(t, client, "a", everlock.Lease(time.Hour), everlock.TimeLimit(time.Minute))
	first := make(chan error)
	go func() { first <- lock.SetTimeLimit(t.Context(), time.Hour) }()
	<-answered
	time.AfterFunc(2*time.Second, func() { close(resume) })
	is(t, lock.SetTimeLimit(t.Context(), 20*time.Minute), nil)
	equal(t, renewals.Load() > 1, true)
	is(t, <-first, nil)
	equal(t, lock.Remaining().Round(10*time.Minute), 20*time.Minute)
}

// Each renewal gets a longer lease on its way, as if it were executed late. testing/scenarios has a real stall.
func TestALateRenewalKeepsNoKindOfLockBeyondItsTimeLimit(t *testing.T) {
	t.Parallel()
	const limit = 4 * time.Second
	lengthen := roundTripper(func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "extend") {
			text, _ := io.ReadAll(r.Body)
			text = regexp.MustCompile(`"lease":\d+`).ReplaceAll(text, []byte(`"lease":240000`))
			r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(text)), int64(len(text))
		}
		return http.DefaultTransport.RoundTrip(r)
	})
	client := connectWith(t, startCluster(t, 1).startProxy(t), everlock.Config{Transport: lengthen})
	kinds := [][]everlock.Option{nil, {everlock.Also("other")}, {everlock.Shared()}, {everlock.Permits(3)}, {everlock.MinHold(limit)}}
	is(t, together(len(kinds), func(i int) error {
		name, asked := fmt.Sprint(i), time.Now()
		lock, err := client.Lock(t.Context(), name, append(kinds[i], everlock.Lease(time.Minute), everlock.TimeLimit(limit))...)
		if err != nil {
			return err
		}
		if _, err := client.Lock(t.Context(), name, everlock.Lease(time.Minute), everlock.Wait(patience)); err != nil {
			return err
		}
		if lock.Remaining() > 0 || time.Since(asked) < limit-100*time.Millisecond {
			return fmt.Errorf("kind %d is free after %v", i, time.Since(asked))
		}
		if cause := context.Cause(lock.Context()); !errors.Is(cause, everlock.ErrTimeLimit) {
			return cause
		}
		return nil
	}), nil)
}

// A server that has lost the lock stores it again for the lease of the renewal, and its clock may be fast.
func TestARenewalBeyondACloserLimitKeepsTheReserveForClockDrift(t *testing.T) {
	t.Parallel()
	client, sent := recordLeases(t, startCluster(t, 1, "--max-lease=12h").startProxy(t, "--drift-factor=0.1"))
	const lease = 10 * time.Hour
	lock := take(t, client, "a", everlock.Lease(lease))
	for range 2 {
		sent()
		is(t, lock.SetTimeLimit(t.Context(), time.Second), nil)
		asked := time.Duration(sent()[0]) * time.Millisecond
		if asked > lease || asked-lock.Remaining() < lease/11 {
			t.Fatalf("the renewal asks for %v, and the validity is %v", asked, lock.Remaining())
		}
	}
}

func TestATimeLimitWorksWithALowMaximumLease(t *testing.T) {
	t.Parallel()
	proxy := startCluster(t, 1, "--max-lease=6s").startProxy(t)
	// The field is enough, and so is the message of a proxy of 0.10.0.
	for name, hidden := range map[string]string{"field": "whole number", "message": "maxLease"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			hide := func(r *http.Request) (*http.Response, error) {
				response, err := http.DefaultTransport.RoundTrip(r)
				if err != nil {
					return nil, err
				}
				defer response.Body.Close()
				text, err := io.ReadAll(response.Body)
				response.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(string(text), hidden, "other")))
				return response, err
			}
			client := connectWith(t, proxy, everlock.Config{Prefix: name, Transport: roundTripper(hide)})
			above, below := take(t, client, "a", everlock.TimeLimit(8*time.Second)), take(t, client, "b", everlock.TimeLimit(5*time.Second))
			is(t, below.SetTimeLimit(t.Context(), 9*time.Second), nil)
			awaitLimit(t, above)
			awaitLimit(t, below)
		})
	}
}

func TestATimeLimitIsMovedOnAnotherProxyAndInAnOutage(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	first, second := nodes.startProxy(t), nodes.startProxy(t)
	lock := take(t, connect(t, first.url(), second.url()), "a", everlock.Lease(5*time.Minute), everlock.TimeLimit(20*time.Second))
	first.kill()
	is(t, lock.SetTimeLimit(t.Context(), time.Minute), nil)
	second.kill()
	is(t, lock.SetTimeLimit(t.Context(), time.Hour), everlock.ErrUnavailable)
	first.start(t)
	eventually(t, "a renewal follows the new limit", func() bool { return lock.Remaining() > time.Minute })

	first.ask(t, "revoke", "a")
	err := lock.SetTimeLimit(t.Context(), time.Hour)
	equal(t, []bool{errors.Is(err, everlock.ErrLost), errors.Is(err, everlock.ErrTimeLimit)}, []bool{true, false})
}

func TestFiftyUnequalClientsWithTimeLimitsTakeTurns(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	proxies := []*server{nodes.startProxy(t), nodes.startProxy(t)}
	is(t, try(t, connect(t, proxies[0].url()), "first"), nil)
	nodes.nodes[0].kill()
	var requests atomic.Int64
	rotate := roundTripper(func(r *http.Request) (*http.Response, error) {
		r.URL.Host = proxies[requests.Add(1)%2].address
		return http.DefaultTransport.RoundTrip(r)
	})
	var last [5]atomic.Pointer[everlock.Lock]
	is(t, together(50, func(i int) error {
		lease, limit := time.Duration(2+i*5)*time.Second, time.Duration(1500+i*20)*time.Millisecond
		client := connectWith(t, proxies[0], everlock.Config{Transport: rotate})
		lock, err := client.Lock(t.Context(), fmt.Sprint(i%5), everlock.Lease(lease), everlock.TimeLimit(limit), everlock.Wait(2*patience))
		if err != nil {
			return err
		}
		if before := last[i%5].Swap(lock); before != nil && before.Remaining() > 0 && lock.Remaining() > 0 {
			return errors.New("the lock has two holders")
		}
		// On a busy machine, a holder may lose its lock. It must not keep it.
		if i%2 == 0 {
			_ = lock.SetTimeLimit(t.Context(), limit)
		}
		if i%3 > 0 {
			_ = lock.Unlock(t.Context())
		}
		return nil
	}), nil)
}
