// What the page says about redsync. Each row runs on both libraries.

package switching

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
	"github.com/go-redsync/redsync/v4"
)

const (
	// short is the time of a lock that is meant to expire.
	short = 2 * time.Second
	// long is the time of a lock that is not. It is the default maximum lease.
	long = 5 * time.Minute
)

func minutes(d time.Duration) int { return int(d.Round(time.Minute) / time.Minute) }

func TestTheRecipeForRedsync(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	var sent []string
	send := func(ctx context.Context, customer string) error {
		is(t, errorOf(d.locks.TryLock(ctx, "invoices")), everlock.ErrHeld)
		if sent = append(sent, customer); customer == "revokes" {
			d.run(t, "revoke", "invoices")
		}
		return nil
	}
	is(t, sendInvoices(t.Context(), d.locks, []string{"a", "b"}, send), nil)
	is(t, sendInvoices(t.Context(), d.locks, []string{"revokes", "c"}, send), everlock.ErrLost)
	equal(t, sent, []string{"a", "b", "revokes"})
	is(t, errorOf(d.locks.TryLock(t.Context(), "invoices")), nil)
}

func TestTheTableForRedsync(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	held := func(t *testing.T, name string) (*redsync.Mutex, *everlock.Lock) {
		return d.takeOld(t, name), d.take(t, name, everlock.Lease(long))
	}
	areBusy := func(t *testing.T, d *deployment, name string) {
		t.Helper()
		isA[*redsync.ErrTaken](t, d.mutex(name).TryLock())
		is(t, errorOf(d.locks.TryLock(t.Context(), name)), everlock.ErrHeld)
	}
	areFree := func(t *testing.T, name string) {
		t.Helper()
		is(t, d.mutex(name).TryLock(), nil)
		is(t, errorOf(d.locks.TryLock(t.Context(), name)), nil)
	}
	eachRow(t, "From redsync", map[string]func(*testing.T){
		"redsync.New(pools...) | everlock.New(config), and a --node of the proxy for each pool": func(t *testing.T) {
			d := deploy(t, 3)
			d.nodes[0].kill()
			d.takeOld(t, "a")
			d.take(t, "a", everlock.Lease(long))
			areBusy(t, d, "a")
		},
		"NewMutex(name).LockContext(ctx) | locks.Lock(ctx, name)": func(t *testing.T) {
			mutex, lock := held(t, "waits")
			var isReleased atomic.Bool
			time.AfterFunc(200*time.Millisecond, func() {
				isReleased.Store(true)
				_, _ = mutex.Unlock()
				time.Sleep(500 * time.Millisecond)
				_ = lock.Unlock(t.Context())
			})
			is(t, d.mutex("waits", redsync.WithTries(400)).LockContext(t.Context()), nil)
			equal(t, isReleased.Load(), true)
			is(t, errorOf(d.locks.Lock(t.Context(), "waits")), nil)
			equal(t, lock.Remaining(), 0)
		},
		"NewMutex(name).TryLock() | locks.TryLock(ctx, name)": func(t *testing.T) {
			areFree(t, "tries")
			areBusy(t, d, "tries")
		},
		"WithExpiry(d) | TimeLimit(d)": func(t *testing.T) {
			mutex, lock := d.takeOld(t, "ends", redsync.WithExpiry(short)), d.take(t, "ends", everlock.TimeLimit(short))
			held(t, "ends")
			equal(t, time.Until(mutex.Until()) < 0, true)
			equal(t, lock.Remaining(), 0)
			is(t, context.Cause(lock.Context()), everlock.ErrLost)
		},
		"WithTries(n), WithRetryDelay(d) | Wait((n-1) * d)": func(t *testing.T) {
			held(t, "gives up")
			const n, delay = 3, 300 * time.Millisecond
			began := time.Now()
			isA[*redsync.ErrTaken](t, d.mutex("gives up", redsync.WithTries(n), redsync.WithRetryDelay(delay)).Lock())
			between := time.Now()
			is(t, errorOf(d.locks.Lock(t.Context(), "gives up", everlock.Wait((n-1)*delay))), everlock.ErrHeld)
			equal(t, min(between.Sub(began), time.Since(between)) > (n-1)*delay*9/10, true)
		},
		"mutex.Extend() | lock.SetTimeLimit(ctx, d)": func(t *testing.T) {
			const expiry = 2 * time.Minute
			mutex := d.takeOld(t, "extends", redsync.WithExpiry(expiry))
			lock := d.take(t, "extends", everlock.TimeLimit(expiry), everlock.Lease(long))
			oldEnd, end := mutex.Until(), time.Now().Add(lock.Remaining())
			time.Sleep(short)
			is(t, errors.Join(errorOf(mutex.Extend()), lock.SetTimeLimit(t.Context(), expiry)), nil)
			equal(t, min(mutex.Until().Sub(oldEnd), lock.Remaining()-time.Until(end)) > short/4, true)
			equal(t, []int{minutes(time.Until(mutex.Until())), minutes(lock.Remaining())}, []int{2, 2})
		},
		"mutex.Until() | time.Now().Add(lock.Remaining())": func(t *testing.T) {
			mutex := d.takeOld(t, "until", redsync.WithExpiry(long))
			lock := d.take(t, "until", everlock.TimeLimit(time.Hour), everlock.Lease(long))
			equal(t, []int{minutes(time.Until(mutex.Until())), minutes(lock.Remaining())}, []int{5, 5})
		},
		"mutex.Unlock() | lock.Unlock(ctx)": func(t *testing.T) {
			mutex, lock := held(t, "unlocks")
			is(t, errors.Join(errorOf(mutex.Unlock()), lock.Unlock(t.Context())), nil)
			areFree(t, "unlocks")
		},
		"mutex.Value(), WithValue(value) | grant.Owner of locks.Manual()": func(t *testing.T) {
			value := d.takeOld(t, "passed on").Value()
			grant, err := d.locks.Manual().Acquire(t.Context(), "passed on", long)
			is(t, err, nil)
			areBusy(t, d, "passed on")
			worker, err := everlock.New(everlock.Config{URLs: []string{d.url}})
			is(t, err, nil)
			is(t, errorOf(d.mutex("passed on", redsync.WithValue(value)).Unlock()), nil)
			is(t, worker.Manual().Release(t.Context(), "passed on", grant.Owner), nil)
			areFree(t, "passed on")
		},
		"WithDriftFactor(f) | --drift-factor of the proxy": func(t *testing.T) {
			d := deploy(t, 1, "--node-timeout=10s", "--drift-factor=0.4")
			mutex := d.takeOld(t, "a", redsync.WithExpiry(long), redsync.WithDriftFactor(0.4))
			lock := d.take(t, "a", everlock.Lease(long))
			equal(t, []int{minutes(time.Until(mutex.Until())), minutes(lock.Remaining())}, []int{3, 3})
		},
		"WithTimeoutFactor(f) | --node-timeout of the proxy": func(t *testing.T) {
			d := deploy(t, 1, "--node-timeout=1s")
			is(t, d.nodes[0].ClientPause(t.Context(), time.Hour).Err(), nil)
			began := time.Now()
			isA[*redsync.RedisError](t, d.mutex("a", redsync.WithExpiry(100*time.Second), redsync.WithTimeoutFactor(0.01)).TryLock())
			between := time.Now()
			is(t, errorOf(d.locks.TryLock(t.Context(), "a")), everlock.ErrUnavailable)
			equal(t, min(between.Sub(began), time.Since(between)) >= time.Second, true)
		},
		"ErrTaken | ErrHeld": func(t *testing.T) {
			held(t, "busy")
			areBusy(t, d, "busy")
		},
		"ErrFailed after the context has ended | the error of the context": func(t *testing.T) {
			held(t, "cancelled")
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			is(t, errorOf(d.locks.Lock(ctx, "cancelled")), context.DeadlineExceeded)
			is(t, d.mutex("cancelled").LockContext(ctx), redsync.ErrFailed)
		},
		"RedisError | ErrUnavailable": func(t *testing.T) {
			d := deploy(t, 1)
			d.nodes[0].kill()
			isA[*redsync.RedisError](t, d.mutex("a", redsync.WithExpiry(time.Second)).TryLock())
			is(t, errorOf(d.locks.TryLock(t.Context(), "a")), everlock.ErrUnavailable)
		},
		"ErrLockAlreadyExpired | ErrLost": func(t *testing.T) {
			mutex, lock := d.takeOld(t, "late", redsync.WithExpiry(short)), d.take(t, "late", everlock.TimeLimit(short))
			time.Sleep(short + 100*time.Millisecond)
			is(t, errorOf(mutex.Unlock()), redsync.ErrLockAlreadyExpired)
			is(t, lock.Unlock(t.Context()), everlock.ErrLost)
		},
	})
}

func TestTheDefaultsOfRedsync(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	mutex, before := d.old.NewMutex("a"), time.Time{}
	eventually(t, "redsync gets the mutex", func() bool { before = time.Now(); return mutex.TryLock() == nil })
	equal(t, time.Until(mutex.Until()) < 8*time.Second && mutex.Until().Sub(before) > 7*time.Second, true)

	d.takeOld(t, "b")
	tries := 1
	count := redsync.WithRetryDelayFunc(func(int) time.Duration { tries++; return 0 })
	isA[*redsync.ErrTaken](t, d.mutex("b", count).Lock())
	equal(t, tries, 32)
}

func TestOnlyRedsyncExtendsALockThatAnotherWorkerHasHeld(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	mutex := d.takeOld(t, "a", redsync.WithExpiry(short), redsync.WithSetNXOnExtend())
	lock := d.take(t, "a", everlock.TimeLimit(short))
	is(t, errors.Join(errorOf(d.takeOld(t, "a").Unlock()), d.take(t, "a").Unlock(t.Context())), nil)
	eventually(t, "redsync extends the mutex", func() bool { return errorOf(mutex.Extend()) == nil })
	is(t, lock.SetTimeLimit(t.Context(), short), everlock.ErrLost)
}

func TestOnlyEverlockPausesAfterALossOfData(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	d.takeOld(t, "a")
	d.take(t, "a", everlock.Lease(long))
	is(t, d.nodes[0].FlushAll(t.Context()).Err(), nil)
	is(t, d.mutex("a").TryLock(), nil)
	is(t, errorOf(d.locks.TryLock(t.Context(), "a")), everlock.ErrUnavailable)
}

func TestRedsyncSharesAMutexOnlyUnderTheKeyOfTheProxy(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		d := deploy(t, nodes)
		lock := d.take(t, "invoices", everlock.Lease(long))
		is(t, d.mutex("invoices").TryLock(), nil)
		isA[*redsync.ErrTaken](t, d.mutex("Evermind:anonymous:invoices").TryLock())
		is(t, lock.Unlock(t.Context()), nil)

		mutex := d.takeOld(t, "Evermind:anonymous:invoices")
		is(t, errorOf(d.locks.TryLock(t.Context(), "invoices")), everlock.ErrHeld)
		is(t, errorOf(mutex.Unlock()), nil)
		d.take(t, "invoices")
	}
}

func TestAWorkerWithBothLocksExcludesOldAndNewWorkers(t *testing.T) {
	t.Parallel()
	old, next := deploy(t, 1), deploy(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	runs := 0
	work := func(context.Context, uint64) error {
		runs++
		isA[*redsync.ErrTaken](t, old.mutex("a").TryLock())
		is(t, errorOf(next.locks.TryLock(ctx, "a")), everlock.ErrHeld)
		return nil
	}
	is(t, withBothLocks(ctx, old.mutex("a"), next.locks, work), nil)

	// After a wait, the work has the whole expiry.
	waiting, began := old.mutex("a", redsync.WithDriftFactor(0)), time.Now()
	next.take(t, "a", everlock.TimeLimit(short))
	is(t, withBothLocks(ctx, waiting, next.locks, work), nil)
	equal(t, waiting.Until().Sub(began) > time.Hour+short/8, true)

	mutex := old.takeOld(t, "a")
	isA[*redsync.ErrTaken](t, withBothLocks(ctx, old.mutex("a", redsync.WithTries(1)), next.locks, work))
	is(t, errorOf(mutex.Unlock()), nil)

	next.take(t, "a", everlock.Lease(long))
	is(t, withBothLocks(ctx, old.mutex("a", redsync.WithExpiry(2*short)), next.locks, work), everlock.ErrHeld)
	is(t, old.mutex("a").TryLock(), nil)
	equal(t, runs, 2)
}
