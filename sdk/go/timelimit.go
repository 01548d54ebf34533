package everlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A later limit would overflow the monotonic clock.
const longestTimeLimit = 100 * 365 * 24 * time.Hour

// timeLimit is the state of a lock that has a time limit. The mutex of the lock guards it.
type timeLimit struct {
	end time.Time
	// covered is the latest limit up to which the servers have confirmed a lease.
	covered time.Time
	// moves counts the calls of SetTimeLimit. Only a renewal that began after a call confirms it.
	moves   int
	waiters []*confirmation
	// release is set after a loss.
	release *time.Timer
}

// A confirmation is what a call of SetTimeLimit waits for.
type confirmation struct {
	move, triesLeft int
	result          chan error
}

// SetTimeLimit moves the [TimeLimit] to d from now, or gives the lock one. It renews the lock, and returns when the
// servers have confirmed that. A limit that is moved closer does not shorten [Lock.Remaining], so the lock then ends
// with its present lease.
//
// It returns [ErrLost] if the lock is lost. After [ErrUnavailable], or if ctx ends while it waits, the limit has moved,
// and the renewals go on towards it.
func (l *Lock) SetTimeLimit(ctx context.Context, d time.Duration) error {
	if l.isZero() {
		return invalid("the lock is released")
	}
	if l.wish.isJob {
		return invalid("a job takes no time limit: use MaxHold")
	}
	if err := checkTimeLimit(d, l.wish.maxHold); err != nil {
		return err
	}
	if ctx.Err() != nil {
		return l.whyCancelled(ctx)
	}
	if rest := l.wish.minHold - time.Since(l.since); d < rest {
		return invalid("TimeLimit is %v, and must be at least the rest of MinHold, %v", d, rest.Round(time.Millisecond))
	}
	d = min(d, longestTimeLimit)
	if fake := l.client.fake; fake != nil {
		return fake.setTimeLimit(l, d)
	}
	awaited := l.moveLimit(d)
	if awaited == nil {
		return l.whyEnded()
	}
	defer l.stopAwaiting(awaited)
	l.tick()
	select {
	case err := <-awaited.result:
		return err
	case <-l.ctx.Done():
		return l.whyEnded()
	case <-ctx.Done():
		return l.whyCancelled(ctx)
	case <-time.After(responseTimeout):
		return l.unconfirmed(ErrUnavailable, errors.New("no response in time"))
	}
}

func checkTimeLimit(d, maxHold time.Duration) error {
	switch {
	case d < minLease:
		return invalid("TimeLimit is %v, and must be at least %v", d, minLease)
	case maxHold != forever:
		return invalid("TimeLimit can't be combined with MaxHold: remove MaxHold")
	}
	return nil
}

// moveLimit makes a renewal due. It returns nil if the lock has ended.
func (l *Lock) moveLimit(d time.Duration) *confirmation {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.remaining() == 0 {
		return nil
	}
	if l.limit == nil {
		l.limit = new(timeLimit)
	}
	l.limit.end = time.Now().Add(d)
	l.limit.moves++
	// Each proxy gets a request, and one gets a second: its connection may have been stale.
	awaited := &confirmation{l.limit.moves, len(l.client.urls) + 1, make(chan error, 1)}
	l.limit.waiters = append(l.limit.waiters, awaited)
	// A renewal that is under way is followed by another as soon as it ends, or is slow.
	if l.pending == nil {
		l.renewAt = time.Now()
	} else if slow := l.pending.began.Add(awaitedSlow); slow.Before(l.renewAt) {
		l.renewAt = slow
	}
	return awaited
}

func (l *Lock) stopAwaiting(awaited *confirmation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.limit.waiters = slices.DeleteFunc(l.limit.waiters, func(other *confirmation) bool { return other == awaited })
}

func (l *Lock) whyEnded() error {
	if cause := context.Cause(l.ctx); errors.Is(cause, ErrLost) {
		return cause
	}
	return invalid("%q: the lock is released", l.wish.Key)
}

// whyCancelled adds the loss to the error of a context, which may be that of the lock.
func (l *Lock) whyCancelled(ctx context.Context) error {
	if cause := context.Cause(l.ctx); errors.Is(cause, ErrLost) {
		return errors.Join(cause, ctx.Err())
	}
	return ctx.Err()
}

func (l *Lock) unconfirmed(kind, why error) error {
	return fmt.Errorf("%w: %q: the time limit has moved, but no renewal has confirmed it yet: %v", kind, l.wish.Key, why)
}

// The callers of the following methods hold the mutex of the lock. A nil limit stands for none.

// cut shortens the lease of a renewal to the limit.
func (t *timeLimit) cut(own *renewal, left, reserve time.Duration) {
	if t == nil {
		return
	}
	own.moves = t.moves
	if rest := time.Until(t.end); rest <= own.lease {
		own.lease, own.covers = limited{own.lease, left, rest}.cutLease(reserve), t.end
	}
}

func (t *timeLimit) isTooNear(left time.Duration) bool {
	return t != nil && !t.isAwaited() && limited{left: left, untilLimit: time.Until(t.end)}.isTooNear()
}

// isReachedAt reports whether a validity with this end lacks nothing but the reserve for clock drift.
func (t *timeLimit) isReachedAt(validUntil time.Time) bool {
	return t != nil && (!t.covered.Before(t.end) || !validUntil.Before(t.end))
}

func (t *timeLimit) isAwaited() bool { return t != nil && len(t.waiters) > 0 }

// confirmLimit answers the calls that a successful renewal confirms.
func (l *Lock) confirmLimit(own *renewal) {
	t := l.limit
	if t == nil {
		return
	}
	if own.covers.After(t.covered) {
		t.covered = own.covers
	}
	t.waiters = slices.DeleteFunc(t.waiters, func(c *confirmation) bool {
		if c.move <= own.moves {
			c.result <- nil
		}
		return c.move <= own.moves
	})
}

// planReleaseAtLimit is for a lock that is lost. Work that hangs releases nothing, and a request that the servers have
// executed late keeps the lock too long.
func (l *Lock) planReleaseAtLimit() {
	if l.limit == nil || l.client.fake != nil {
		return
	}
	delay, isNeeded := limited{l.wish.lease, until(l.validUntil), time.Until(l.limit.end)}.releaseAfter()
	if !isNeeded {
		return
	}
	fields, end := l.wish.held(), time.Now().Add(delay+l.wish.lease)
	if l.isRevoked {
		fields.MinHold = 0
	}
	l.limit.release = time.AfterFunc(delay, func() { l.client.releaseUntil(end, fields) })
}

// failLimit answers the calls that have had their last try with this renewal.
func (l *Lock) failLimit(own *renewal, r *reply) {
	if l.limit == nil {
		return
	}
	l.limit.waiters = slices.DeleteFunc(l.limit.waiters, func(c *confirmation) bool {
		if c.move > own.moves {
			return false
		}
		if c.triesLeft--; c.triesLeft > 0 && r.isUnknown() {
			return false
		}
		c.result <- l.unconfirmed(kindOf(r), r.err)
		return true
	})
}
