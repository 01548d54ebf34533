package everlock_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"everlock"
)

func TestTheFakeActsLikeAProxy(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		for name, test := range map[string]func(*testing.T, *everlock.Client, string){
			"tokens": tokensNeedMoreThan32Bits, "limits": limitsApply, "holds": waitsOutlastHolds,
			"queue": aQueueKeepsItsOrder, "writer": aWriterKeepsLaterReadersOut, "take": aWaitForAllPermitsKeepsOthersOut,
			"context": aContextEndsOnlyTheWait,
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				test(t, client, name)
			})
		}
	})
}

func tokensNeedMoreThan32Bits(t *testing.T, client *everlock.Client, name string) {
	lock := take(t, client, name)
	equal(t, len(fmt.Sprint(lock.Token())), 16)
	equal(t, lock.Tokens(), map[string]uint64{name: lock.Token()})
	is(t, lock.Unlock(t.Context()), nil)
}

func limitsApply(t *testing.T, client *everlock.Client, name string) {
	const lease, month = 12 * time.Hour, 31 * 24 * time.Hour
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprint(name, i))
	}
	for _, option := range []everlock.Option{
		everlock.Lease(lease + time.Millisecond), everlock.MinHold(month + time.Millisecond), everlock.Also(names...),
		everlock.Lease(time.Millisecond), everlock.Permits(10_001), everlock.Take(2), everlock.MaxHold(0),
	} {
		is(t, try(t, client, name, option), everlock.ErrInvalid)
	}
	lock := take(t, client, name, everlock.Lease(lease), everlock.MinHold(month), everlock.Also(names[1:]...))
	equal(t, []any{len(lock.Tokens()), lock.Remaining().Round(time.Hour)}, []any{100, lease})
	equal(t, len(slices.Compact(slices.Sorted(maps.Values(lock.Tokens())))) > 1, true)
	is(t, lock.Unlock(t.Context()), nil)
}

func waitsOutlastHolds(t *testing.T, client *everlock.Client, name string) {
	stuck := take(t, client, name, everlock.Lease(2*time.Second), everlock.MaxHold(time.Millisecond))
	for range 3 {
		is(t, take(t, client, name, everlock.MinHold(200*time.Millisecond)).Unlock(t.Context()), nil)
	}
	equal(t, stuck.Remaining(), 0)
	is(t, context.Cause(stuck.Context()), everlock.ErrLost)
	is(t, stuck.Unlock(t.Context()), everlock.ErrLost)
}

func aQueueKeepsItsOrder(t *testing.T, client *everlock.Client, name string) {
	first := take(t, client, name)
	var turns []func() uint64
	for range 5 {
		turns = append(turns, takeLater(t, client, name, everlock.FIFO()))
		eventually(t, "the queue grows", func() bool { return statusOf(t, client, name).QueueLength == len(turns) })
	}
	is(t, first.Unlock(t.Context()), nil)
	last := first.Token()
	for _, turn := range turns {
		token := turn()
		equal(t, token > last, true)
		last = token
	}
}

func aWriterKeepsLaterReadersOut(t *testing.T, client *everlock.Client, name string) {
	isRefused := func() bool { return errors.Is(try(t, client, name, everlock.Shared()), everlock.ErrHeld) }
	for _, also := range []everlock.Option{everlock.Also(), everlock.Also(name + "2")} {
		reader, writer := take(t, client, name, everlock.Shared()), takeLater(t, client, name, also)
		eventually(t, "a reader is refused", isRefused)
		eventually(t, "the writer shows", func() bool { return statusOf(t, client, name).WritersWaiting == 1 })
		is(t, reader.Unlock(t.Context()), nil)
		equal(t, writer() > reader.Token(), true)
	}
}

func aWaitForAllPermitsKeepsOthersOut(t *testing.T, client *everlock.Client, name string) {
	permits := everlock.Permits(2)
	one, all := take(t, client, name, permits), takeLater(t, client, name, permits, everlock.Take(2))
	eventually(t, "a permit is refused", func() bool { return errors.Is(try(t, client, name, permits), everlock.ErrHeld) })
	is(t, one.Unlock(t.Context()), nil)
	equal(t, all() > one.Token(), true)
}

func aContextEndsOnlyTheWait(t *testing.T, client *everlock.Client, name string) {
	ctx, cancel := context.WithCancel(t.Context())
	lock, err := client.Lock(ctx, name)
	cancel()
	is(t, err, nil)
	is(t, client.Do(ctx, name, nothing), context.Canceled)
	is(t, client.Do(t.Context(), name, nothing, everlock.Wait(50*time.Millisecond)), everlock.ErrHeld)
	client.Close()
	is(t, lock.Context().Err(), nil)
	is(t, lock.Unlock(ctx), nil)
	is(t, context.Cause(lock.Context()), context.Canceled)
	is(t, try(t, client, name), nil)
}

// takeLater waits for a lock in the background. Its result waits for the release, and returns the token.
func takeLater(t *testing.T, client *everlock.Client, name string, options ...everlock.Option) func() uint64 {
	var token uint64
	done := make(chan error, 1)
	go func() {
		done <- client.Do(t.Context(), name, func(_ context.Context, own uint64) error { token = own; return nil }, options...)
	}()
	return func() uint64 {
		is(t, <-done, nil)
		return token
	}
}
