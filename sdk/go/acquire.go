package everlock

import (
	"cmp"
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"
)

const (
	// The first request of a wait is short. It tells why the client waits, and its place in a queue.
	firstRequest = time.Second
	// Load balancers end longer requests.
	longestRequest = 25 * time.Second
	// A wait without a limit ends if no proxy answers for this long.
	longestSilence = 30 * time.Second
)

// acquire sends requests with one uuid until the lock is granted or the wait is over.
func (c *Client) acquire(ctx context.Context, w *wish) (grant *reply, err error) {
	mayHold := false
	defer func() {
		if err != nil && mayHold {
			c.undo(w)
		}
	}()
	fields, wait := w.request, newWaiting(ctx, w, len(c.urls))
	for ctx.Err() == nil {
		asked, isLast := wait.nextRequest()
		askedMillis := asked.Milliseconds()
		fields.Wait, fields.KeepPlace, fields.KeepPrecedence = &askedMillis, w.FIFO && !isLast, !w.FIFO && !isLast
		r := c.post(ctx, "acquire", fields, wait.timeout(asked))
		mayHold = mayHold || r.err == nil || r.isUnknown()
		if r.err == nil && w.isJob && r.Config.Period == 0 {
			return nil, invalid("%q: the proxy does not know periods: upgrade it", w.Key)
		}
		if r.err == nil {
			w.followGrant(r)
			if until(r.validUntil) > w.firstLease()/4 {
				return r, nil
			}
			// A repetition renews the lease.
			r = &reply{err: errors.New("the response took most of the lease: choose a longer Lease")}
			if w.isLeaseCut {
				r.err = errors.New("the response took most of the time limit: choose a longer TimeLimit")
			}
		}
		if w.isLeaseCut && !w.hasLease && r.maxLease() > 0 {
			// The proxy's default is the maximum lease, which ends before the limit.
			fields.Lease, w.isLeaseCut = 0, false
			continue
		}
		if w.isManual && r.maxLease() > 0 {
			return nil, manualLeaseTooLong(w, r)
		}
		if ctx.Err() != nil {
			if err == nil {
				// Without an earlier answer, the caller gets only the error of its context.
				return nil, &refusal{ctx.Err(), cmp.Or(r.Code, "unavailable")}
			}
			break
		}
		fields.Place, fields.Precedence = cmp.Or(r.Place, fields.Place), cmp.Or(r.Precedence, fields.Precedence)
		if r.Code == "contended" && asked > 0 {
			c.warnIfNested(ctx, w)
		}
		err = refusalOf(w.Key, r)
		pause, goesOn := wait.after(r, asked, isLast)
		if r.AskAgainIn != nil {
			// The run that is going may fail. The patience begins anew with the next request.
			pause, goesOn, fields.Standby = max(millis(*r.AskAgainIn), minPause), true, r.Standby
			wait.began = time.Now().Add(pause)
		}
		if !goesOn {
			return nil, err
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
	return nil, errors.Join(ctx.Err(), err)
}

func kindOf(r *reply) error {
	switch {
	case r.Code == "contended" || r.Code == "queue_full" || r.Code == "revoked":
		return ErrHeld
	case r.isTransient() || r.Code == "allowance_used":
		return ErrUnavailable
	}
	return ErrInvalid
}

// waiting decides which requests make up one acquire.
type waiting struct {
	began, answered      time.Time
	limit, next, allowed time.Duration
	isEndless            bool
	isJob                bool // Its limit is only for outages, so no request waits for the lock.
	proxies, failures    int
}

func newWaiting(ctx context.Context, wish *wish, proxies int) waiting {
	now, limit := time.Now(), wish.wait
	if wish.isJob {
		limit = wish.patience()
	}
	w := waiting{began: now, answered: now, limit: limit, next: firstRequest, allowed: longestRequest, proxies: proxies}
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline {
		w.next = min(w.next, max(deadline.Sub(now)/2, 0))
	}
	w.isEndless, w.isJob = limit == forever && !hasDeadline, wish.isJob
	return w
}

func (w *waiting) left() time.Duration { return max(w.limit-time.Since(w.began), 0) }

func (w *waiting) nextRequest() (asked time.Duration, isLast bool) {
	if w.isJob {
		return 0, true
	}
	left := w.left()
	asked = min(left, w.next, w.allowed)
	return asked, asked == left
}

// timeout lets the proxies share one responseTimeout after the end of the wait.
func (w *waiting) timeout(asked time.Duration) time.Duration {
	spare := min(w.limit-time.Since(w.began)-asked, time.Hour) + responseTimeout
	untried := time.Duration(max(w.proxies-w.failures, 1))
	return asked + min(spare/untried, responseTimeout)
}

// after returns the pause before the next request, if there is one.
func (w *waiting) after(r *reply, asked time.Duration, isLast bool) (pause time.Duration, goesOn bool) {
	if r.Code != "" || w.failures == 0 {
		w.answered = time.Now()
	}
	// One broken connection may be the crash of a proxy.
	if r.cutAfter > 0 && (r.status == http.StatusGatewayTimeout || w.failures > 0) {
		w.allowed = r.cutAfter / 2
	}
	switch {
	case r.Code == "contended":
		w.failures, w.next = 0, longestRequest
		return 0, !isLast
	case r.Code == "invalid_request" && r.MaxWait != nil:
		w.allowed = millis(*r.MaxWait)
		return 0, w.allowed >= minLease && w.allowed < asked
	case r.Code == "queue_full" || r.isThrottled():
		pause = max(r.retryAfter, time.Second)
		if r.Code == "" && w.failures+1 < w.proxies {
			w.failures++
			return 0, true
		}
		w.answered = time.Now()
		return min(pause+rand.N(pause/4), w.left()), pause < w.left() || r.Code == "queue_full" && w.left() > 0
	case !r.isTransient() || w.timeout(0) < minLease:
		return 0, false
	}
	// Each proxy gets a request, also after the wait, and one gets a second: its connection may have been stale.
	if w.failures++; w.failures <= w.proxies {
		return 0, true
	}
	isOtherServer := r.Code == "" && r.status != 0 && r.status < 500 && r.status != http.StatusRequestTimeout
	isSilent := w.isEndless && time.Since(w.answered) > longestSilence
	pause = min(time.Duration(w.failures)*50*time.Millisecond, 500*time.Millisecond)
	return min(pause+rand.N(pause), w.left()), w.left() > 0 && !isOtherServer && !isSilent
}

// enclosing is the key of the innermost lock in a context.
type enclosing struct{}

func (c *Client) warnIfNested(ctx context.Context, w *wish) {
	for l, _ := ctx.Value(enclosing{}).(*Lock); l != nil; l = l.outer {
		isHeld := func(name string) bool { return slices.Contains(l.wish.names(), name) }
		if l.client == c && slices.ContainsFunc(w.names(), isHeld) && l.Remaining() > 0 && !l.hasWarned.Swap(true) {
			c.warn(w.Key, "this context has the lock, and may wait for itself. Locks are not reentrant: "+
				"remove the inner one, or set Wait")
		}
	}
}
