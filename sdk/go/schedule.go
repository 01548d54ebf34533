package everlock

import "time"

// This file decides when a lock is renewed, and what its time limit means for its leases. It reads no clock. All
// clients follow the same rules: testing/scenarios/renewals.json has their cases.

const (
	// The shortest time between two renewals.
	minInterval = 5 * time.Millisecond
	// The longest pause after a failure. With it, one failure leaves enough validity for an outage.
	maxRetry = 1500 * time.Millisecond
	// The shortest time after which a renewal is slow.
	minSlow = 50 * time.Millisecond
	// A renewal that SetTimeLimit waits for is slow after this time, so that other proxies get a turn.
	awaitedSlow = 3 * time.Second
)

// A pace has what the next renewal depends on. Its methods return the time until that renewal.
type pace struct {
	lease  time.Duration
	left   time.Duration // the rest of the validity
	took   time.Duration // since the last request began
	within time.Duration // the longest time between the starts of two renewals that the proxy allows
}

func (p pace) afterSuccess() time.Duration {
	return max(min((p.left+p.took)/3, p.lease/3, p.within)-p.took, minInterval)
}

// atLimit is for a lease that reaches the time limit. Further renewals gain no time. They notice a revocation, and
// store the lock again after a restart.
func (p pace) atLimit() time.Duration { return max(min(p.lease/3, p.within)-p.took, minInterval) }

// afterFailure lets several attempts fit into a short pause.
func (p pace) afterFailure() time.Duration {
	return max(min(p.left/4, maxRetry, p.within/2-p.took), minInterval)
}

// inSilence is for a renewal that begins now, and gets no response.
func (p pace) inSilence(isAwaited bool) time.Duration {
	slow := min(max(p.left/3, minSlow), p.within)
	if isAwaited {
		return min(slow, awaitedSlow)
	}
	return slow
}

// limited has the times of a lock with a time limit.
type limited struct {
	lease      time.Duration
	left       time.Duration // the rest of the validity
	untilLimit time.Duration // negative after the limit
}

// cutLease shortens the lease to the limit. It still covers the validity and its reserve for clock drift, since a
// server that has lost the lock stores it again for this lease.
func (l limited) cutLease(reserve time.Duration) time.Duration {
	return min(max(l.untilLimit, l.left+reserve, minLease), l.lease)
}

// isTooNear reports whether the shortest lease would outlast both the limit and the validity.
func (l limited) isTooNear() bool { return max(l.untilLimit, l.left) < minLease }

// releaseAfter returns the time until a lost lock is released: a request that the servers have executed late keeps it
// beyond its limit. It needs no release if no lease reaches the limit.
func (l limited) releaseAfter() (delay time.Duration, isNeeded bool) {
	return max(l.untilLimit, l.left, 0), l.untilLimit <= l.lease
}
