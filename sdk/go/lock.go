package everlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Timers stop while the machine is suspended, so the validity is checked at least this often.
	checkEvery = time.Second
	// The bounds of the pauses between repeated requests that a caller waits for.
	minPause, maxPause = 20 * time.Millisecond, time.Second
)

// A Lock is one acquisition. Between its renewals it has a timer, and no goroutine.
//
// The zero Lock is like a released one, with the token 0. A test gets a held one from a [Fake].
type Lock struct {
	client *Client
	wish   *wish
	grant  *reply
	since  time.Time
	// The first cause stands: a loss, or the release.
	ctx context.Context
	end context.CancelCauseFunc

	outer     *Lock // that of the context in which it was acquired
	hasWarned atomic.Bool
	isUnused  atomic.Bool // No work has run under it, so it must not stay for its minimum hold.

	unlock   sync.Once
	unlocked error
	watch    *stopwatch

	mu                  sync.Mutex
	timer               *time.Timer
	validUntil, renewAt time.Time
	reserve             time.Duration // how much longer than the validity the servers keep the lock
	pending             *renewal      // the latest one, until it fails or any succeeds
	isRevoked           bool
	endWork             context.CancelCauseFunc
	failure             error // why the last renewal has not succeeded

	// The longest time between the starts of two renewals.
	renewWithin time.Duration

	limit *timeLimit // nil without one

	// For a job: the outcome of its work if that is known, and the name of a loss.
	outcome, stopReason string
}

type renewal struct {
	proxy      int32
	began      time.Time
	validUntil time.Time
	lease      time.Duration
	// With a time limit: the limit if the lease reaches it, and the number of its moves so far.
	covers time.Time
	moves  int
}

func newUnrenewedLock(ctx context.Context, c *Client, w *wish, grant *reply) *Lock {
	l := &Lock{client: c, wish: w, grant: grant, since: time.Now()}
	l.outer, _ = ctx.Value(enclosing{}).(*Lock)
	l.ctx, l.end = context.WithCancelCause(context.WithValue(context.WithoutCancel(ctx), enclosing{}, l))
	return l
}

func newLock(ctx context.Context, c *Client, w *wish, grant *reply) *Lock {
	l := newUnrenewedLock(ctx, c, w, grant)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accept(grant, grant.grantedAt.Add(w.firstLease()))
	if w.hasTimeLimit {
		l.limit = &timeLimit{end: grant.grantedAt.Add(w.timeLimit)}
		if w.timeLimit <= w.firstLease() {
			l.limit.covered = l.limit.end
		}
		if l.validUntil.After(l.limit.end) {
			l.validUntil = l.limit.end
		}
	}
	// The default reserve for clock drift is no part of the grant's age.
	age := max(w.firstLease()-w.firstLease()/100-until(l.validUntil), 0)
	l.renewAt = time.Now().Add(l.pace(age).afterSuccess())
	l.timer = time.AfterFunc(min(until(l.renewAt), checkEvery), l.tick)
	return l
}

func (l *Lock) isZero() bool { return l.client == nil }

// Token returns the fencing token, which is higher for each later holder. Send it with each write to your storage.
func (l *Lock) Token() uint64 {
	if l.isZero() {
		return 0
	}
	return l.grant.FencingToken
}

// Tokens returns the token of each name, for a lock with [Also].
func (l *Lock) Tokens() map[string]uint64 {
	if l.isZero() {
		return map[string]uint64{}
	}
	tokens := map[string]uint64{strings.TrimPrefix(l.wish.Key, l.client.prefix): l.Token()}
	for key, token := range l.grant.FencingTokens {
		tokens[strings.TrimPrefix(key, l.client.prefix)] = token
	}
	return tokens
}

// Permits returns the numbers of its permits, from 1 on. No other holder of the semaphore has them.
func (l *Lock) Permits() []int {
	if l.isZero() {
		return nil
	}
	if len(l.grant.PermitNumbers) == 0 && l.wish.isSemaphore {
		return []int{l.grant.Permit}
	}
	return slices.Clone(l.grant.PermitNumbers)
}

// Context ends with the lock. After a loss, its [context.Cause] is [ErrLost].
func (l *Lock) Context() context.Context {
	if l.isZero() {
		ended, end := context.WithCancel(context.Background())
		end()
		return ended
	}
	return l.ctx
}

// Remaining returns how long the lock lasts even if no renewal succeeds. It is 0 after a loss or the release.
func (l *Lock) Remaining() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.remaining()
}

// Unlock releases the lock within about ten seconds, also if ctx is cancelled. It returns [ErrLost] if the lock has ended
// before. After [ErrUnavailable], the lock ends with its lease. Further calls return the same result.
func (l *Lock) Unlock(ctx context.Context) error {
	if l.isZero() {
		return nil
	}
	var watch *stopwatch // Only the first call reports the end.
	l.unlock.Do(func() {
		watch = l.watch
		l.mu.Lock()
		left := l.remaining()
		fields := l.ending()
		l.end(nil)
		l.client.forget(l)
		if l.timer != nil {
			l.timer.Stop()
		}
		if l.limit != nil && l.limit.release != nil {
			l.limit.release.Stop()
		}
		if l.isRevoked || l.isUnused.Load() {
			fields.MinHold, left = 0, releaseWithin
		}
		l.mu.Unlock()
		if fake := l.client.fake; fake != nil {
			l.unlocked = fake.release(l, fields.Outcome)
		} else {
			// A lost lock may still be on the nodes.
			l.unlocked = l.client.release(context.WithoutCancel(ctx), fields, min(left, releaseWithin))
		}
		if l.unlocked != nil && !errors.Is(l.unlocked, ErrLost) {
			l.unlocked = fmt.Errorf("%w. The lock ends within %v", l.unlocked, l.wish.lasts())
			l.client.repeat(l.wish, fields)
		}
		if cause := context.Cause(l.ctx); errors.Is(cause, ErrLost) {
			l.unlocked = cause
		}
	})
	watch.endHold(l, l.unlocked)
	return l.unlocked
}

// onLoss ends the context of the work together with that of the lock. [context.AfterFunc] would do so a moment later.
func (l *Lock) onLoss(endWork context.CancelCauseFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.endWork = endWork; l.ctx.Err() != nil {
		endWork(context.Cause(l.ctx))
	}
}

// tick notices the end of the validity, begins a renewal if one is due, and sets the timer again.
func (l *Lock) tick() {
	l.mu.Lock()
	defer l.mu.Unlock()
	left := l.remaining()
	if left == 0 {
		return
	}
	next := min(left, checkEvery)
	switch due := until(l.renewAt); {
	case time.Since(l.since) >= l.wish.maxHold:
		l.failure = errors.New("MaxHold is over")
	case l.limit.isTooNear(left):
	case due > 0:
		next = min(next, due)
	default:
		// A slow renewal may still succeed. So it goes on, beside one on the next proxy.
		if l.pending != nil {
			l.client.leave(l.pending.proxy)
		}
		slow := l.pace(0).inSilence(l.limit.isAwaited())
		lease := l.wish.leaseAt(time.Since(l.since))
		l.pending = &renewal{proxy: l.client.current.Load(), began: time.Now(), validUntil: l.validUntil, lease: lease}
		l.renewAt = l.pending.began.Add(slow)
		l.limit.cut(l.pending, left, l.reserve)
		next = min(next, slow)
		go l.renew(l.pending)
	}
	l.timer.Reset(next)
}

func (l *Lock) renew(own *renewal) {
	defer l.tick()
	fields, sent, left := l.wish.held(), time.Now(), until(own.validUntil)
	fields.Lease, fields.ValidFor, fields.Receipt = own.lease.Milliseconds(), max(left.Milliseconds(), 1), l.grant.Receipt
	r := l.client.post(l.ctx, "extend", fields, min(left, responseTimeout))
	l.mu.Lock()
	defer l.mu.Unlock()
	switch left = l.remaining(); {
	case left == 0: // A late success does not bring it back.
	case r.err == nil:
		l.accept(r, own.began.Add(own.lease))
		l.confirmLimit(own)
		l.pending, l.failure, l.renewAt = nil, nil, time.Now().Add(l.afterSuccess(own))
	case r.isGone():
		l.isRevoked = r.Code == "revoked"
		l.lose(r.err)
	case l.wish.isLeaseCut && r.maxLease() > 0:
		// The acquire has asked for less than the lease, so it could not show that the maximum is lower.
		l.wish.lease, l.pending, l.renewAt = min(l.wish.lease, r.maxLease()), nil, sent.Add(minPause)
	default:
		l.failLimit(own, r)
		if l.pending != own {
			return
		}
		l.pending, l.failure, l.renewAt = nil, r.err, time.Now().Add(l.pace(time.Since(own.began)).afterFailure())
		if l.limit.isAwaited() {
			l.renewAt = sent.Add(minPause)
		}
	}
}

// The callers of the following methods hold the mutex.

func (l *Lock) pace(took time.Duration) pace {
	return pace{lease: l.wish.lease, left: until(l.validUntil), took: took, within: l.renewWithin}
}

func (l *Lock) afterSuccess(own *renewal) time.Duration {
	switch p := l.pace(time.Since(own.began)); {
	case l.limit.isAwaited():
		return 0
	case l.limit.isReachedAt(l.validUntil):
		return p.atLimit()
	default:
		return p.afterSuccess()
	}
}

// accept takes the validity of a success, whose request has asked for a lease until leaseEnd.
func (l *Lock) accept(r *reply, leaseEnd time.Time) {
	// With a time limit, a response may be about a shorter lease than the lock has. So it lifts no renewWithin.
	if l.limit == nil || r.renewWithin() < l.renewWithin {
		l.renewWithin = r.renewWithin()
	}
	// No more than a lease counts, nothing beyond the limit, and responses may arrive out of order.
	end := r.validUntil.Add(-max(until(r.validUntil)-l.wish.lease, 0))
	if l.limit != nil && end.After(l.limit.end) {
		end = l.limit.end
	}
	if end.After(l.validUntil) {
		l.validUntil = end
		// A response about a longer lease than the requested one does not show its reserve.
		if leaseEnd.After(r.validUntil) {
			l.reserve = leaseEnd.Sub(r.validUntil)
		}
	}
}

func (l *Lock) remaining() time.Duration {
	if l.isZero() || l.ctx.Err() != nil {
		return 0
	}
	if l.client.fake != nil && l.limit != nil {
		return min(l.wish.lease, until(l.validUntil))
	}
	if l.client.fake != nil {
		return max(min(l.wish.lease, max(l.wish.maxHold, l.wish.lease)-time.Since(l.since)), 0)
	}
	left := until(l.validUntil)
	switch {
	case left > 0:
	case l.limit.isReachedAt(l.validUntil):
		l.lose(ErrTimeLimit)
	case l.failure != nil:
		l.lose(fmt.Errorf("its validity has ended: %v", l.failure))
	default:
		l.lose(errors.New("its validity has ended before a renewal succeeded"))
	}
	return left
}

func (l *Lock) lose(why error) {
	l.stopReason = l.whyStopped()
	l.planReleaseAtLimit()
	l.end(fmt.Errorf("%w: %q: %w", ErrLost, l.wish.Key, why))
	l.client.forget(l)
	if l.endWork != nil {
		l.endWork(context.Cause(l.ctx))
	}
}
