package everlock_test

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
	"time"

	"everlock"
)

func TestAManualLockIsExtendedAndReleasedByItsOwnerId(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		ctx, manual := t.Context(), client.Manual()
		grant, err := manual.Acquire(ctx, "a", time.Hour, everlock.Note("scheduler"))
		is(t, err, nil)
		equal(t, grant.Validity.Round(10*time.Minute), time.Hour)
		found := statusOf(t, client, "a")
		equal(t, []any{found.Locked, found.Finished, found.Note}, []any{true, false, "scheduler"})
		_, err = manual.Acquire(ctx, "a", time.Hour, everlock.Wait(0))
		is(t, err, everlock.ErrHeld)
		_, err = manual.Extend(ctx, "a", "stranger", time.Hour)
		is(t, err, everlock.ErrLost)
		is(t, manual.Release(ctx, "a", "stranger"), everlock.ErrLost)
		for _, lease := range []time.Duration{2 * time.Hour, time.Second} {
			validity, err := manual.Extend(ctx, "a", grant.Owner, lease)
			is(t, err, nil)
			equal(t, validity.Round(10*time.Minute), 2*time.Hour)
		}
		is(t, manual.Release(ctx, "a", grant.Owner), nil)
		is(t, manual.Release(ctx, "a", grant.Owner), everlock.ErrLost)

		// Nothing renews it.
		next, err := manual.Acquire(ctx, "a", 2*time.Second, everlock.Wait(0))
		is(t, err, nil)
		equal(t, next.Owner != grant.Owner && next.Token > grant.Token, true)
		take(t, client, "a")
		_, err = manual.Extend(ctx, "a", next.Owner, time.Hour)
		is(t, err, everlock.ErrLost)
	})
}

func TestManualCallsRefuseBadArguments(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		ctx, manual := t.Context(), client.Manual()
		for _, option := range []everlock.Option{
			everlock.Shared(), everlock.Permits(2), everlock.Also("b"), everlock.MinHold(time.Second),
			everlock.MaxHold(time.Hour), everlock.TimeLimit(time.Hour), everlock.Lease(time.Minute),
		} {
			_, err := manual.Acquire(ctx, "a", time.Hour, option)
			isRefused(t, err, "only the options")
		}
		for _, lease := range []time.Duration{0, -time.Second, 13 * time.Hour} {
			_, err := manual.Acquire(ctx, "a", lease)
			isRefused(t, err, "ease is")
			_, err = manual.Extend(ctx, "a", "owner", lease)
			isRefused(t, err, "ease is")
		}
		isRefused(t, manual.Release(ctx, "a", ""), "owner")
		isRefused(t, manual.Release(ctx, "", "owner"), "name")
		isRefused(t, everlock.Manual{}.Release(ctx, "a", "owner"), "zero value")
	})
}

func TestAManualLeaseAboveTheMaximumIsNotSaidToBeRenewed(t *testing.T) {
	t.Parallel()
	manual := connect(t, startCluster(t, 1, "--max-lease=30s").startProxy(t).url()).Manual()
	_, acquired := manual.Acquire(t.Context(), "a", time.Hour)
	_, extended := manual.Extend(t.Context(), "a", "owner", time.Hour)
	for _, err := range []error{acquired, extended} {
		isRefused(t, err, "the maximum lease is 30s. Nothing renews a manual lock")
	}
}

func TestAnotherClientReleasesAManualLockThroughTheProxyThatIsLeft(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	first, second := nodes.startProxy(t), nodes.startProxy(t)
	scheduler := connectWith(t, first, everlock.Config{Prefix: "staging"})
	grant, err := scheduler.Manual().Acquire(t.Context(), "a", 5*time.Minute)
	is(t, err, nil)
	scheduler.Close()
	first.kill()
	_, err = scheduler.Manual().Extend(t.Context(), "a", grant.Owner, time.Minute)
	is(t, err, everlock.ErrUnavailable)
	is(t, scheduler.Manual().Release(t.Context(), "a", grant.Owner), everlock.ErrUnavailable)

	worker := connect(t, first.url(), second.url())
	_, err = worker.Manual().Extend(t.Context(), "staging:a", grant.Owner, time.Minute)
	is(t, err, nil)
	is(t, worker.Manual().Release(t.Context(), "staging:a", grant.Owner), nil)
	is(t, try(t, worker, "staging:a"), nil)
}

func TestAManualLockWarnsOnceOfAShortPause(t *testing.T) {
	t.Parallel()
	short := newServer(t)
	short.command = []string{program, "serve", "--node-timeout=500ms", "--listen", short.address,
		"--node=redis://" + startRedis(t).address + "?init=60s&pause=5s"}
	for proxy, warnings := range map[*server]int{short.start(t): 1, startCluster(t, 1).startProxy(t): 0} {
		var log bytes.Buffer
		client := connectWith(t, proxy, everlock.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		for _, name := range []string{"a", "b"} {
			_, err := client.Manual().Acquire(t.Context(), name, time.Minute, everlock.Wait(patience))
			is(t, err, nil)
		}
		equal(t, strings.Count(log.String(), "short pause"), warnings)
	}
}
