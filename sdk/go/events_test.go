package everlock_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
)

type hook = func(context.Context, everlock.LockEvent)

// A diary has no mutex, so the race detector notices a hook that runs in another goroutine than the test.
type diary struct{ events []everlock.LockEvent }

func (d *diary) add(_ context.Context, event everlock.LockEvent) { d.events = append(d.events, event) }

// expect compares the events since its last call, without their durations, and returns them.
func (d *diary) expect(t *testing.T, want ...everlock.LockEvent) (got []everlock.LockEvent) {
	t.Helper()
	got, d.events = d.events, nil
	var timeless []everlock.LockEvent
	for _, event := range got {
		event.Duration = 0
		timeless = append(timeless, event)
	}
	equal(t, timeless, want)
	return got
}

func ofHold(name string, token uint64, end string) []everlock.LockEvent {
	return []everlock.LockEvent{{Kind: "acquired", Name: name, Token: token}, {Kind: end, Name: name, Token: token}}
}

func refused(name, reason string) everlock.LockEvent {
	return everlock.LockEvent{Kind: "refused", Name: name, Reason: reason}
}

// withHooks runs a test with a proxy and a prefix, and with the test double. Clients of one run share their locks.
func withHooks(t *testing.T, test func(t *testing.T, clientWith func(hook) *everlock.Client)) {
	t.Parallel()
	t.Run("proxy", func(t *testing.T) {
		proxy := startCluster(t, 1).startProxy(t)
		test(t, func(onEvent hook) *everlock.Client {
			return connectWith(t, proxy, everlock.Config{Prefix: "staging", OnEvent: onEvent})
		})
	})
	t.Run("fake", func(t *testing.T) {
		var fake everlock.Fake
		test(t, func(onEvent hook) *everlock.Client {
			fake.OnEvent = onEvent
			return fake.Client()
		})
	})
}

func TestEachWaitAndEachHoldHasOneEvent(t *testing.T) {
	withHooks(t, func(t *testing.T, clientWith func(hook) *everlock.Client) {
		var d diary
		client, began := clientWith(d.add), time.Now()
		lock := take(t, client, "b", everlock.Also("a"), everlock.Note(""))
		d.expect(t, ofHold("b", lock.Token(), "")[0])

		_, err := client.Lock(t.Context(), "a", everlock.Wait(100*time.Millisecond))
		is(t, err, everlock.ErrHeld)
		wait := d.expect(t, refused("a", "contended"))[0].Duration

		is(t, errors.Join(lock.Unlock(t.Context()), lock.Unlock(t.Context())), nil)
		hold := d.expect(t, ofHold("b", lock.Token(), "released")[1])[0].Duration
		if wait < 50*time.Millisecond || hold < wait || hold > time.Since(began) {
			t.Fatal("the wait and the hold took", wait, hold)
		}

		var token uint64
		is(t, client.Do(t.Context(), "c", func(ctx context.Context, own uint64) error {
			token = own
			<-ctx.Done()
			return nil
		}, everlock.TimeLimit(time.Second), everlock.Permits(2)), everlock.ErrLost)
		d.expect(t, ofHold("c", token, "lost")...)
	})
}

func TestADeadlineIsARefusalButACancellationOrAMistakeIsNone(t *testing.T) {
	withHooks(t, func(t *testing.T, clientWith func(hook) *everlock.Client) {
		var d diary
		client := clientWith(d.add)
		grant, err := client.Manual().Acquire(t.Context(), "a", time.Minute, everlock.Note(""))
		is(t, err, nil)
		_, err = client.Manual().Acquire(t.Context(), "a", time.Minute, everlock.Wait(0))
		is(t, err, everlock.ErrHeld)
		_, err = client.Lock(t.Context(), "")
		is(t, err, everlock.ErrInvalid)
		_, err = client.Lock(t.Context(), "b", everlock.Lease(24*time.Hour))
		is(t, err, everlock.ErrInvalid)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, cancel)
		_, err = client.Lock(ctx, "a")
		is(t, err, context.Canceled)
		d.expect(t)

		ctx, cancel = context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		_, err = client.Lock(ctx, "a")
		is(t, err, context.DeadlineExceeded)
		// On a busy machine, the deadline may come before the first answer.
		d.expect(t, refused("a", map[bool]string{true: "contended", false: "unavailable"}[errors.Is(err, everlock.ErrHeld)]))
		is(t, client.Manual().Release(t.Context(), "a", grant.Owner), nil)
		d.expect(t)
	})
}

func TestARefusalHasTheCodeOfTheProxyOrIsUnavailable(t *testing.T) {
	t.Parallel()
	var d diary
	proxy := startCluster(t, 1).startProxy(t, "--identity-rate=1")
	client := connectWith(t, proxy, everlock.Config{OnEvent: d.add})
	for n := 0; ; n++ {
		if _, err := client.TryLock(t.Context(), fmt.Sprint(n)); err != nil {
			d.expect(t, refused(fmt.Sprint(n), "too_many_requests"))
			break
		}
		d.events = nil
	}
	proxy.kill()
	_, err := client.TryLock(t.Context(), "a")
	is(t, err, everlock.ErrUnavailable)
	d.expect(t, refused("a", "unavailable"))

	ended := make(chan struct{})
	silent := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-ended }))
	defer silent.Close()
	defer close(ended)
	client, err = everlock.New(everlock.Config{URLs: []string{silent.URL}, OnEvent: d.add})
	is(t, err, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err = client.Lock(ctx, "a")
	is(t, err, context.DeadlineExceeded)
	d.expect(t, refused("a", "unavailable"))

	fake := everlock.Fake{OnEvent: d.add}
	lock := take(t, fake.Client(), "a")
	fake.SetUnavailable(true)
	is(t, lock.Unlock(t.Context()), everlock.ErrUnavailable)
	is(t, fake.Client().Do(t.Context(), "a", nothing), everlock.ErrUnavailable)
	d.expect(t, append(ofHold("a", lock.Token(), "released"), refused("a", "unavailable"))...)
}

func TestAHookThatPanicsChangesNoResult(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	client := connectWith(t, startCluster(t, 1).startProxy(t), everlock.Config{
		Logger:  slog.New(slog.NewTextHandler(&log, nil)),
		OnEvent: func(context.Context, everlock.LockEvent) { panic("no exporter") },
	})
	is(t, client.Do(t.Context(), "a", func(ctx context.Context, _ uint64) error {
		_, err := client.TryLock(ctx, "a")
		is(t, err, everlock.ErrHeld)
		return nil
	}), nil)
	equal(t, statusOf(t, client, "a").Locked, false)
	hasInOrder(t, log.String(), "event acquired", `lock=a panic="no exporter"`, "events_test.go", "event refused", "event released")
	equal(t, strings.Count(log.String(), "\n"), 3)
}

// t.Fatal ends a goroutine in this way.
func TestAHookThatEndsItsGoroutineLeavesNoLock(t *testing.T) {
	withHooks(t, func(t *testing.T, clientWith func(hook) *everlock.Client) {
		for name, options := range map[string][]everlock.Option{
			"mutex": nil, "job": {everlock.MinHold(time.Hour)}, "permit": {everlock.Permits(2)},
		} {
			var kinds []string
			client, ended := clientWith(func(_ context.Context, event everlock.LockEvent) {
				kinds = append(kinds, event.Kind)
				runtime.Goexit()
			}), make(chan struct{})
			go func() {
				defer close(ended)
				_, err := client.Lock(t.Context(), name, append(options, everlock.Wait(patience))...)
				t.Error("Lock has returned with", err)
			}()
			<-ended
			next, err := clientWith(nil).TryLock(t.Context(), name)
			is(t, err, nil)
			is(t, next.Unlock(t.Context()), nil)
			equal(t, kinds, []string{"acquired", "released"})
		}
	})
}

func TestAHookThatBlocksBeyondTheLeaseCostsNoLock(t *testing.T) {
	t.Parallel()
	const lease = 5 * time.Second
	proxy := startCluster(t, 1).startProxy(t)
	client := connectWith(t, proxy, everlock.Config{OnEvent: func(_ context.Context, event everlock.LockEvent) {
		if event.Kind == "acquired" {
			time.Sleep(lease + time.Second)
		}
	}})
	lock := take(t, client, "a", everlock.Lease(lease))
	equal(t, statusOf(t, client, "a").Locked, true)
	is(t, lock.Unlock(t.Context()), nil)
}

func TestTheLocksOfAHookHaveNoEvents(t *testing.T) {
	withHooks(t, func(t *testing.T, clientWith func(hook) *everlock.Client) {
		type key struct{}
		var client *everlock.Client
		var calls atomic.Int32
		var deep func(levels int) error
		deep = func(levels int) error {
			if levels > 0 {
				return deep(levels - 1)
			}
			return client.Do(context.Background(), "audit", nothing)
		}
		client = clientWith(func(ctx context.Context, _ everlock.LockEvent) {
			if calls.Add(1) > 2 {
				return
			}
			equal(t, []any{ctx.Value(key{}), ctx.Err()}, []any{"of the caller", nil})
			is(t, errors.Join(deep(0), deep(200)), nil)
			is(t, together(1, func(int) error { return client.Do(ctx, "other", nothing, everlock.Wait(0)) }), nil)
		})
		ctx, cancel := context.WithCancel(context.WithValue(t.Context(), key{}, "of the caller"))
		lock, err := client.Lock(ctx, "a")
		cancel()
		is(t, errors.Join(err, lock.Unlock(t.Context())), nil)
		equal(t, calls.Load(), 2)
	})
}
