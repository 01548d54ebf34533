package everlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"
)

const (
	// The first request of a wait is short. It tells why the client waits, and its place in a queue.
	firstRequest = time.Second
	// Load balancers end longer requests.
	longestRequest = 25 * time.Second
	// A wait without a limit ends if no proxy answers for this long.
	longestSilence = 30 * time.Second
	// A proxy has noticed a disconnect after this time.
	disconnectNoticed = 2500 * time.Millisecond
)

// acquire sends requests with one uuid until the lock is granted or the wait is over.
func (c *Client) acquire(ctx context.Context, w *wish) (grant *reply, err error) {
	mayHold := false
	defer func() {
		if err != nil && mayHold {
			c.undo(w.held())
		}
	}()
	fields, wait := w.request, newWaiting(ctx, w.wait, len(c.urls))
	for ctx.Err() == nil {
		asked, isLast := wait.nextRequest()
		askedMillis := asked.Milliseconds()
		fields.Wait, fields.KeepPlace = &askedMillis, w.FIFO && !isLast
		r := c.post(ctx, "acquire", fields, asked+responseTimeout)
		mayHold = mayHold || r.err == nil || r.isUnknown()
		if r.err == nil {
			if !w.isMetBy(&r.Config) {
				return nil, invalid("the proxy has ignored an option of %q: upgrade it and its nodes", w.Key)
			}
			if until(r.validUntil) > w.lease/4 {
				return r, nil
			}
			// A repetition renews the lease.
			r = &reply{err: errors.New("the response took most of the lease: choose a longer Lease")}
		}
		if ctx.Err() != nil {
			break
		}
		if r.Place != "" {
			fields.Place = r.Place
		}
		err = fmt.Errorf("%w: %q: %v", kindOf(r), w.Key, r.err)
		pause, goesOn := wait.after(r, asked, isLast)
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

// isMetBy notices a proxy of an earlier release, which ignores the fields that it does not know.
func (w *wish) isMetBy(config *request) bool {
	return len(config.Also) == len(w.Also) && config.MinHold == w.MinHold && config.Take >= w.Take &&
		(config.Permits > 0) == (w.isSemaphore || w.Shared)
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
	proxies, failures    int
}

func newWaiting(ctx context.Context, limit time.Duration, proxies int) waiting {
	now := time.Now()
	w := waiting{began: now, answered: now, limit: limit, next: firstRequest, allowed: longestRequest, proxies: proxies}
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline {
		w.next = min(w.next, max(deadline.Sub(now)/2, 0))
	}
	w.isEndless = limit == forever && !hasDeadline
	return w
}

func (w *waiting) left() time.Duration { return max(w.limit-time.Since(w.began), 0) }

func (w *waiting) nextRequest() (asked time.Duration, isLast bool) {
	left := w.left()
	asked = min(left, w.next, w.allowed)
	return asked, asked == left
}

// after returns the pause before the next request, if there is one.
func (w *waiting) after(r *reply, asked time.Duration, isLast bool) (pause time.Duration, goesOn bool) {
	if r.Code != "" || w.failures == 0 {
		w.answered = time.Now()
	}
	switch {
	case r.Code == "contended":
		w.failures, w.next = 0, longestRequest
		return 0, !isLast
	case r.Code == "invalid_request" && strings.HasPrefix(r.Message, "wait "):
		// The proxy has a short --max-wait.
		w.allowed = asked / 2
		return 0, w.allowed >= minLease
	case r.Code == "queue_full" || r.Code == "too_many_requests":
		pause = max(r.retryAfter, time.Second)
		return pause + rand.N(pause/4), pause < w.left()
	case !r.isTransient():
		return 0, false
	}
	// Each proxy gets a request, however late it is, and one gets a second: its connection may have been stale.
	if w.failures++; w.failures <= w.proxies {
		return 0, true
	}
	isOtherServer := r.Code == "" && r.status != 0 && r.status < 500
	isSilent := w.isEndless && time.Since(w.answered) > longestSilence
	pause = min(time.Duration(w.failures)*50*time.Millisecond, 500*time.Millisecond)
	return min(pause+rand.N(pause), w.left()), w.left() > 0 && !isOtherServer && !isSilent
}

// undo releases what an acquire may have taken. It does so three times, since releases may overtake the acquire.
func (c *Client) undo(held request) {
	held.MinHold = 0 // No work has run.
	done := make(chan struct{})
	c.undos.Store(done, time.AfterFunc(responseTimeout, func() {
		_ = c.release(context.Background(), held, releaseTimeout)
		<-done
		c.undos.Delete(done)
	}))
	go func() {
		// If all fail, the lock ends with its lease.
		_ = c.release(context.Background(), held, 0)
		time.Sleep(disconnectNoticed)
		_ = c.release(context.Background(), held, releaseTimeout)
		close(done)
	}()
}
