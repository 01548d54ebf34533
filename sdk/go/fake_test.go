package everlock_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"testing"

	"everlock"
)

func nothing(context.Context, uint64) error { return nil }

func try(t testing.TB, client *everlock.Client, name string, options ...everlock.Option) error {
	return client.Do(t.Context(), name, nothing, append(options, everlock.Wait(0))...)
}

func TestTheFakeExcludesWhatAProxyExcludes(t *testing.T) {
	type kind = []everlock.Option
	reader, one, two := kind{everlock.Shared()}, kind{everlock.Permits(3)}, kind{everlock.Permits(3), everlock.Take(2)}
	also, held := kind{everlock.Also("other")}, everlock.ErrHeld
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		for i, pair := range []struct {
			first, second kind
			want          error
		}{
			{nil, nil, held}, {nil, reader, held}, {reader, nil, held}, {reader, reader, nil}, {one, nil, held},
			{one, two, nil}, {two, two, held}, {kind{everlock.Permits(1)}, one, held},
		} {
			first := take(t, client, fmt.Sprint(i), pair.first...)
			second, err := client.TryLock(t.Context(), fmt.Sprint(i), pair.second...)
			if is(t, err, pair.want); err == nil {
				permits := slices.Sorted(slices.Values(append(first.Permits(), second.Permits()...)))
				equal(t, len(slices.Compact(permits)), len(permits))
				is(t, second.Unlock(t.Context()), nil)
			}
			is(t, first.Unlock(t.Context()), nil)
			is(t, try(t, client, fmt.Sprint(i)), nil)
		}
		equal(t, len(take(t, client, "a", also...).Tokens()), 2)
		is(t, try(t, client, "b", also...), held)
		is(t, try(t, client, "b"), nil)
	})
}

func TestFiftyClientsOfAFakeTakeTurns(t *testing.T) {
	t.Parallel()
	var fake everlock.Fake
	var tokens []uint64
	is(t, together(50, func(int) error {
		return fake.Client().Do(t.Context(), "a", func(_ context.Context, token uint64) error {
			before := tokens
			runtime.Gosched()
			tokens = append(before, token)
			return nil
		})
	}), nil)
	equal(t, []any{slices.IsSorted(tokens), len(slices.Compact(tokens))}, []any{true, 50})
}

func TestAFakeLossEndsTheWorkAtOnceAndSparesTheNextHolder(t *testing.T) {
	t.Parallel()
	var fake everlock.Fake
	client := fake.Client()
	defer client.Close()
	is(t, client.Do(t.Context(), "a", func(ctx context.Context, _ uint64) error {
		equal(t, []bool{fake.Lose("a"), fake.Lose("a")}, []bool{true, false})
		is(t, context.Cause(ctx), everlock.ErrLost)
		take(t, client, "a")
		return nil
	}), everlock.ErrLost)
	is(t, try(t, client, "a"), everlock.ErrHeld)
}

func TestZeroValuesHoldNothing(t *testing.T) {
	t.Parallel()
	var lock everlock.Lock
	equal(t, []int{int(lock.Token()), len(lock.Tokens()), len(lock.Permits()), int(lock.Remaining())}, make([]int, 4))
	is(t, lock.Context().Err(), context.Canceled)
	is(t, lock.Unlock(t.Context()), nil)
	var client everlock.Client
	defer client.Close()
	is(t, try(t, &client, "a"), everlock.ErrInvalid)
	_, err := client.Status(t.Context(), "a")
	is(t, err, everlock.ErrInvalid)
}
