package everlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// Real tokens are about the microseconds since 1970, and have gaps.
	firstToken, tokenGap = 1_800_000_000_000_000, 64
	// No deployment allows more than these.
	longestLease, longestMinHold, maxAlso = 12 * time.Hour, 31 * 24 * time.Hour, 99
)

// A Fake keeps locks in memory, for the unit tests of a program. It opens no socket and keeps no goroutine, so it
// also works in a bubble of testing/synctest. The zero value is ready to use, by any number of goroutines.
type Fake struct {
	// OnEvent is the [Config.OnEvent] of the clients that [Fake.Client] returns from now on.
	OnEvent func(ctx context.Context, event LockEvent)

	mu            sync.Mutex // It is locked before that of a Lock.
	busy          map[string]bool
	isUnavailable bool
	tokens        uint64
	holders       []*fakeHolder
	waiters       []*wish
	runs          map[string]*fakeRun
	changed       chan struct{} // It is closed when waiters should try again, and nil without waiters.
}

type fakeHolder struct {
	*Lock
	staysUntil time.Time // It is zero until the release. For a manual lock, it is the end of the lease.
}

// Client returns a new client of these locks, which stands for one process.
func (f *Fake) Client() *Client { return &Client{fake: f, note: processNote(), onEvent: f.OnEvent} }

// SetBusy makes requests for this name wait, and end with [ErrHeld]. Present holders keep their lock.
func (f *Fake) SetBusy(name string, isBusy bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.busy == nil {
		f.busy = map[string]bool{}
	}
	f.busy[name] = isBusy
	f.wake()
}

// SetUnavailable makes all requests end at once with [ErrUnavailable]. Present holders keep their lock.
func (f *Fake) SetUnavailable(isUnavailable bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.isUnavailable = isUnavailable
	f.wake()
}

// Lose ends the context of each holder of this name with [ErrLost], and frees the name, also of a [MinHold]. It reports
// whether the name was held.
func (f *Fake) Lose(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	holders := f.holdersOf(name)
	for _, h := range holders {
		f.lose(h, errors.New("the test has ended it"), 0)
	}
	return len(holders) > 0
}

func (f *Fake) lock(ctx context.Context, c *Client, w *wish) (*Lock, error) {
	if err := w.checkAsProxy(); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.waiters = append(f.waiters, w)
	defer func() {
		f.waiters = slices.DeleteFunc(f.waiters, func(other *wish) bool { return other == w })
		f.wake()
	}()
	var held error
	for began := time.Now(); ctx.Err() == nil; {
		if err := f.admit(w.Key); err != nil {
			return nil, err
		}
		others := f.holdersOf(w.names()...)
		if permits, fits := fitsBeside(w, others); fits && f.hasTurn(w, len(others) > 0) {
			return f.grant(ctx, c, w, permits), nil
		}
		if held = contended(w, others); time.Since(began) >= w.wait {
			return nil, held
		}
		var ends []time.Time
		if w.wait != forever {
			ends = append(ends, began.Add(w.wait))
		}
		for _, h := range others {
			ends = append(ends, h.staysUntil)
		}
		f.sleep(ctx, slices.DeleteFunc(ends, time.Time.IsZero))
	}
	return nil, errors.Join(ctx.Err(), held)
}

func (f *Fake) release(l *Lock, outcome string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := f.admit(l.wish.Key)
	for _, h := range f.holders {
		if h.Lock == l && h.staysUntil.IsZero() {
			stays := max(l.wish.minHold, f.endRun(l, outcome, ""))
			if l.isUnused.Load() {
				stays = 0
			}
			if err != nil {
				stays = max(stays, time.Since(l.since)+l.wish.lease)
				if l.limit != nil {
					stays = min(stays, l.validUntil.Sub(l.since))
				}
			}
			h.staysUntil = l.since.Add(stays)
			f.wake()
		}
	}
	return err
}

func (f *Fake) status(ctx context.Context, name string) (Status, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := errors.Join(ctx.Err(), f.admit(name)); err != nil {
		return Status{}, err
	}
	s := Status{Locked: f.busy[name], QueueLength: len(f.queue(name)), LastRun: f.lastRun(name)}
	for _, h := range f.holdersOf(name) {
		one := Holder{Note: h.wish.note, HeldFor: time.Since(h.since), Remaining: h.left(), Permits: h.Permits()}
		if h.wish.limit() == 0 {
			s.Locked, s.Holder, s.Finished = true, one, !h.staysUntil.IsZero() && !h.wish.isManual
		} else {
			s.Holders = append(s.Holders, one)
		}
	}
	isWriter := func(w *wish) bool { return w.limit() == 0 && slices.Contains(w.names(), name) }
	if len(s.Holders) > 0 && slices.ContainsFunc(f.waiters, isWriter) {
		s.WritersWaiting = 1
	}
	return s, nil
}

func (f *Fake) setTimeLimit(l *Lock, d time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, h := range f.holders {
		if h.Lock != l || l.ctx.Err() != nil {
			continue
		}
		switch {
		case f.endAfter(h, d):
			if f.isUnavailable {
				return l.unconfirmed(ErrUnavailable, errors.New("the test has called SetUnavailable"))
			}
			return nil
		case l.ctx.Err() == nil: // The limit is over, and its timer has yet to run.
			f.lose(h, ErrTimeLimit, l.wish.minHold)
		}
	}
	return l.whyEnded()
}

// The callers of the following methods hold the mutex.

// endAfter sets the time limit of a holder, but takes back no validity. It reports false if that has ended.
func (f *Fake) endAfter(h *fakeHolder, d time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	left := h.remaining()
	if left == 0 {
		return false
	}
	if h.timer != nil {
		h.timer.Stop()
	}
	h.limit, h.validUntil = new(timeLimit), time.Now().Add(max(d, left))
	f.watchLimit(h)
	return true
}

func (f *Fake) watchLimit(h *fakeHolder) {
	end := h.validUntil
	h.timer = time.AfterFunc(time.Until(end), func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if h.ctx.Err() == nil && h.validUntil.Equal(end) {
			f.lose(h, ErrTimeLimit, h.wish.minHold)
		}
	})
}

func (f *Fake) admit(name string) error {
	if f.isUnavailable {
		return &refusal{fmt.Errorf("%w: %q: the test has called SetUnavailable", ErrUnavailable, name), "unavailable"}
	}
	return nil
}

// contended names the first holder that has a note. Like a proxy, it tells a mutex of no reader or permit.
func contended(w *wish, holders []*fakeHolder) error {
	for _, h := range holders {
		if h.wish.note != "" && (w.limit() > 0 || h.wish.limit() == 0) {
			return heldBy(w.Key, h.wish.note, h.left())
		}
	}
	return &refusal{&HeldError{details: fmt.Sprintf(": %q", w.Key)}, "contended"}
}

// left returns how long the lock stays without a renewal.
func (h *fakeHolder) left() time.Duration {
	return max(h.Remaining(), time.Until(h.staysUntil), h.wish.minHold-time.Since(h.since))
}

func (f *Fake) holdersOf(names ...string) (found []*fakeHolder) {
	f.holders = slices.DeleteFunc(f.holders, func(h *fakeHolder) bool {
		return !h.staysUntil.IsZero() && time.Until(h.staysUntil) <= 0
	})
	for _, h := range f.holders {
		if slices.ContainsFunc(h.wish.names(), func(name string) bool { return slices.Contains(names, name) }) {
			found = append(found, h)
		}
	}
	return found
}

func (f *Fake) queue(name string) []*wish {
	return slices.DeleteFunc(slices.Clone(f.waiters), func(w *wish) bool { return !w.FIFO || w.Key != name })
}

func (f *Fake) hasTurn(w *wish, isHeld bool) bool {
	isBusy := slices.ContainsFunc(w.names(), func(name string) bool { return f.busy[name] })
	precedes := func(earlier *wish) bool { return w.waitsBehind(earlier, isHeld) }
	return !isBusy && !slices.ContainsFunc(f.waiters[:slices.Index(f.waiters, w)], precedes)
}

func (f *Fake) grant(ctx context.Context, c *Client, w *wish, permits []int) *Lock {
	grant := &reply{FencingToken: f.nextToken(), FencingTokens: map[string]uint64{}}
	for _, name := range w.Also {
		grant.FencingTokens[name] = f.nextToken()
	}
	grant.PermitNumbers = permits
	h := &fakeHolder{Lock: newUnrenewedLock(ctx, c, w, grant)}
	// A lock without an end has no timer, so synctest can report a deadlock.
	switch {
	case w.isManual:
		h.end(nil)
		h.staysUntil = h.since.Add(w.lease)
	case w.hasTimeLimit:
		h.limit, h.validUntil = new(timeLimit), h.since.Add(w.timeLimit)
		f.watchLimit(h)
	case w.maxHold != forever:
		h.timer = time.AfterFunc(max(w.maxHold, w.lease), func() {
			f.mu.Lock()
			defer f.mu.Unlock()
			if h.ctx.Err() == nil {
				f.lose(h, errors.New("MaxHold is over"), w.minHold)
			}
		})
	}
	f.holders = append(f.holders, h)
	return h.Lock
}

func (f *Fake) nextToken() uint64 {
	f.tokens++
	return firstToken + f.tokens*tokenGap
}

func (f *Fake) lose(h *fakeHolder, why error, minHold time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lose(why)
	f.endRun(h.Lock, "stopped", h.stopReason)
	h.staysUntil = h.since.Add(minHold)
	f.wake()
}

// sleep gives up the mutex until a change, or the first of these times.
func (f *Fake) sleep(ctx context.Context, ends []time.Time) {
	var due <-chan time.Time
	if len(ends) > 0 {
		due = time.After(time.Until(slices.MinFunc(ends, time.Time.Compare)))
	}
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	changed := f.changed
	f.mu.Unlock()
	defer f.mu.Lock()
	select {
	case <-ctx.Done():
	case <-changed:
	case <-due:
	}
}

func (f *Fake) wake() {
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}

// checkAsProxy refuses what a client leaves to the proxy, and every proxy refuses.
func (w *wish) checkAsProxy() error {
	switch {
	case millis(w.Lease) > longestLease:
		return invalid("Lease is %v, and must be at most %v", w.lease, longestLease)
	case millis(w.MinHold) > longestMinHold:
		return invalid("MinHold is %v, and must be at most %v", w.minHold, longestMinHold)
	case len(w.Also) > maxAlso:
		return invalid("Also has %d names, and takes up to %d", len(w.Also), maxAlso)
	}
	return nil
}

// waitsBehind reports whether a request must wait for as long as an earlier one does. Several names reserve no free one.
func (w *wish) waitsBehind(earlier *wish, isHeld bool) bool {
	reserves := earlier.limit() == 0 && (isHeld || len(earlier.Also) == 0) || earlier.Take > 1
	return slices.Contains(earlier.names(), w.Key) && (w.FIFO && earlier.FIFO || reserves && w.limit() > 0)
}

// limit returns how many permits all holders may have together, or 0 for a mutex.
func (w *wish) limit() int {
	if w.Shared {
		return maxPermits
	}
	return w.Permits
}

// fitsBeside reports whether these holders leave room for a request. A semaphore gets the lowest free permits.
func fitsBeside(w *wish, others []*fakeHolder) (permits []int, fits bool) {
	limit, needed := w.limit(), max(w.Take, 1)
	var taken []int
	for _, h := range others {
		limit, needed, taken = min(limit, h.wish.limit()), needed+max(h.wish.Take, 1), append(taken, h.Permits()...)
	}
	for n := 1; w.isSemaphore && len(permits) < max(w.Take, 1); n++ {
		if !slices.Contains(taken, n) {
			permits = append(permits, n)
		}
	}
	return permits, len(others) == 0 || needed <= limit
}
