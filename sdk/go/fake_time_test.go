package everlock_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"everlock"
)

// inBubble runs a test with a fake clock, and checks how much of its time the test takes.
func inBubble(t *testing.T, takes time.Duration, test func(*testing.T, *everlock.Fake, *everlock.Client)) {
	var fake everlock.Fake
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		test(t, &fake, fake.Client())
		equal(t, time.Since(began), takes)
	})
}

func TestAFakeWaitEndsWithItsTimeItsContextOrTheLock(t *testing.T) {
	inBubble(t, 3*time.Hour, func(t *testing.T, fake *everlock.Fake, client *everlock.Client) {
		fake.SetBusy("a", true)
		is(t, client.Do(t.Context(), "a", nothing, everlock.Wait(time.Hour)), everlock.ErrHeld)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := client.Do(ctx, "a", nothing)
		is(t, err, context.DeadlineExceeded)
		is(t, err, everlock.ErrHeld)
		time.AfterFunc(time.Hour, func() { fake.SetBusy("a", false) })
		is(t, client.Do(t.Context(), "a", nothing), nil)
	})
}

func TestAFakeKeepsMinHoldAndMaxHold(t *testing.T) {
	inBubble(t, 3*time.Hour, func(t *testing.T, _ *everlock.Fake, client *everlock.Client) {
		kept := take(t, client, "kept")
		is(t, try(t, client, "a", everlock.MinHold(time.Hour)), nil)
		hang := func(ctx context.Context, _ uint64) error { <-ctx.Done(); return nil }
		is(t, client.Do(t.Context(), "a", hang, everlock.MaxHold(2*time.Hour)), everlock.ErrLost)
		is(t, try(t, client, "a"), nil)
		equal(t, kept.Remaining(), 10*time.Second)
	})
}

func TestAFakeOutageEndsWaitsAndLeavesALockForItsLease(t *testing.T) {
	inBubble(t, time.Hour+time.Minute, func(t *testing.T, fake *everlock.Fake, client *everlock.Client) {
		lock := take(t, client, "a", everlock.Lease(time.Minute))
		time.AfterFunc(time.Hour, func() { fake.SetUnavailable(true) })
		is(t, client.Do(t.Context(), "a", nothing), everlock.ErrUnavailable)
		is(t, lock.Unlock(t.Context()), everlock.ErrUnavailable)
		fake.SetUnavailable(false)
		is(t, client.Do(t.Context(), "a", nothing), nil)
	})
}

func TestAFakeServesItsQueueInOrder(t *testing.T) {
	inBubble(t, time.Hour, func(t *testing.T, _ *everlock.Fake, client *everlock.Client) {
		is(t, try(t, client, "a", everlock.MinHold(time.Hour)), nil)
		var order []int
		is(t, together(8, func(i int) error {
			time.Sleep(time.Duration(i) * time.Second)
			work := func(context.Context, uint64) error { order = append(order, i); return nil }
			return client.Do(t.Context(), "a", work, everlock.FIFO())
		}), nil)
		equal(t, order, []int{0, 1, 2, 3, 4, 5, 6, 7})
	})
}

func TestAFakeTimeLimitFollowsTheClockAlsoInAnOutage(t *testing.T) {
	inBubble(t, 12*time.Hour, func(t *testing.T, fake *everlock.Fake, client *everlock.Client) {
		lock := take(t, client, "a", everlock.TimeLimit(2*time.Hour))
		for range 10 {
			time.Sleep(time.Hour)
			is(t, lock.SetTimeLimit(t.Context(), 90*time.Minute), nil)
		}
		fake.SetUnavailable(true)
		is(t, lock.SetTimeLimit(t.Context(), 2*time.Hour), everlock.ErrUnavailable)
		<-lock.Context().Done()
		is(t, context.Cause(lock.Context()), everlock.ErrTimeLimit)
	})
}
