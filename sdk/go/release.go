package everlock

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

const (
	// The limits of one request to release a lock, and of its repetitions.
	releaseTimeout, releaseWithin = 3 * time.Second, 7 * time.Second
	// A proxy has noticed a disconnect after this time.
	disconnectNoticed = 2500 * time.Millisecond
	// The first releases of an outage are the ones whose acquires may have arrived.
	maxBacklog = 10_000
)

// release tries each proxy, and goes on for the given time.
func (c *Client) release(ctx context.Context, fields request, within time.Duration) error {
	began := time.Now()
	for tries := 1; ; tries++ {
		r := c.post(ctx, "release", fields, releaseTimeout)
		if r.MinHoldLost {
			c.warn(fields.Key, "the minimum hold is lost with the data of the nodes, so the job can run again")
		}
		switch took := time.Since(began); {
		case r.err == nil, r.isGone() && tries > 1:
			return nil
		case r.isGone():
			return fmt.Errorf("%w: %q: %v", ErrLost, fields.Key, r.err)
		case !r.isTransient() || took > releaseWithin || took > within && tries >= len(c.urls):
			return fmt.Errorf("%w: the release of %q has failed: %v", kindOf(r), fields.Key, r.err)
		}
		time.Sleep(time.Duration(tries) * minPause)
	}
}

// undo releases what an acquire may have taken. It does so three times, since releases may overtake the acquire.
func (c *Client) undo(w *wish) {
	held, done := w.held(), make(chan struct{})
	held.MinHold = 0 // No work has run.
	c.undos.Store(done, time.AfterFunc(responseTimeout, func() {
		if errors.Is(c.release(context.Background(), held, releaseTimeout), ErrUnavailable) {
			c.repeat(w, held)
		}
		<-done
		c.undos.Delete(done)
	}))
	go func() {
		_ = c.release(context.Background(), held, 0)
		time.Sleep(disconnectNoticed)
		if err := c.release(context.Background(), held, releaseTimeout); errors.Is(err, ErrUnavailable) && (w.minHold > 0 || w.isJob) {
			c.warn(w.Key, fmt.Sprint("a failed request may have taken the lock, which ends within ", w.lasts()), "error", err)
		}
		close(done)
	}()
}

// repeat goes on with a release that has failed, if it would shorten a minimum hold or is that of a job. No uuid is used
// twice, so a late release ends no other lock.
func (c *Client) repeat(w *wish, fields request) {
	if fields.MinHold < w.MinHold || w.isJob {
		c.releaseUntil(time.Now().Add(w.lasts()), fields)
	}
}

// releaseUntil sends a release in the background, and repeats it through an outage.
func (c *Client) releaseUntil(end time.Time, fields request) {
	c.backlog.add(func() bool {
		return time.Now().After(end) || !c.post(context.Background(), "release", fields, releaseTimeout).isTransient()
	})
}

// A backlog runs its tasks in turn, each until it returns true. So an outage gets one request in a second.
type backlog struct {
	mu sync.Mutex
	// It is nil while no goroutine runs.
	queue *[]func() bool
}

func (b *backlog) add(task func() bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.queue == nil {
		b.queue = new([]func() bool)
		go b.run(b.queue)
	}
	if len(*b.queue) < maxBacklog {
		*b.queue = append(*b.queue, task)
	}
}

func (b *backlog) run(own *[]func() bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.queue == own {
		task := (*own)[0]
		b.mu.Unlock()
		isDone := task()
		if !isDone {
			time.Sleep(maxPause)
		}
		b.mu.Lock()
		if *own = (*own)[1:]; !isDone {
			*own = append(*own, task)
		} else if len(*own) == 0 && b.queue == own {
			b.queue = nil
		}
	}
}

func (b *backlog) clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = nil
}
