package everlock

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Each proxy gets a request for a status, and this many more follow.
const statusRetries = 2

// Status is the state of a lock at one moment.
type Status struct {
	// Locked reports whether a mutex or a writer has the lock. Readers and owners of permits are in Holders instead.
	Locked bool
	// Holder describes that mutex or writer.
	Holder
	// Finished reports that it has released the lock, which stays for the rest of its [MinHold].
	Finished bool
	// Holders are the readers and the owners of permits, the earliest first.
	Holders []Holder
	// QueueLength is the number of requests that wait with [FIFO].
	QueueLength int
	// WritersWaiting is the number of writers that wait for Holders, at most one for each proxy.
	WritersWaiting int
	// Blocked reports that nobody holds the lock, but so many nodes have Leftovers that no writer can get it.
	Blocked bool
	// Leftovers are what nodes have of the lock besides the values of its holders.
	Leftovers []Leftover
	// PausedFor is the time for which new locks are paused because Redis has lost its data, or else 0. In the pause, a
	// holder may exist although none is shown.
	PausedFor time.Duration
	// Warning explains the pause to people, and is empty otherwise.
	Warning string
	// LastRun is the record of a job. It is nil if no run is known.
	LastRun *Run

	_ struct{} // Later releases may add fields.
}

// A Holder has a lock.
type Holder struct {
	// Note is the text of its option [Note], by default its host and process.
	Note string
	// HeldFor is the time since the acquisition, or 0 if that is unknown.
	HeldFor time.Duration
	// Remaining is the time until its lock ends unless it is renewed or released, or 0 if it has no end.
	Remaining time.Duration
	// Permits are the numbers of its permits.
	Permits []int
	// Revoked reports that it can't renew the lock any more.
	Revoked bool

	_ struct{}
}

// A Leftover is a value of no holder. `everlock release NAME --force` deletes it.
type Leftover struct {
	// Kind is "leftover", or "placeholder" after a rebuild. Later releases may add kinds.
	Kind string
	// Nodes is the number of nodes that have it.
	Nodes int
	// Acquisition and Note are those of its owner, if it is known.
	Acquisition, Note string
	// Remaining is the time until it has expired on all nodes, or 0 if it never does.
	Remaining time.Duration

	_ struct{}
}

// Status returns the state of a lock, and changes nothing. The lock may change before the response arrives, so use
// this for people and dashboards, and not to decide whether to take the lock.
func (c *Client) Status(ctx context.Context, name string) (Status, error) {
	if _, err := c.newWish(name, nil); err != nil {
		return Status{}, err
	}
	if c.fake != nil {
		return c.fake.status(ctx, name)
	}
	var err error
	for tries := 1; ctx.Err() == nil; tries++ {
		r := c.post(ctx, "status", request{Key: c.prefix + name}, responseTimeout)
		if r.err == nil {
			return r.asStatus(), nil
		}
		if ctx.Err() != nil {
			break
		}
		err = fmt.Errorf("%w: the status of %q: %v", kindOf(r), name, r.err)
		if !r.isTransient() || tries == len(c.urls)+statusRetries || r.retryAfter > maxPause && tries >= len(c.urls) {
			return Status{}, err
		}
		if tries >= len(c.urls) {
			select {
			case <-ctx.Done():
			case <-time.After(max(r.retryAfter, minPause)):
			}
		}
	}
	return Status{}, errors.Join(ctx.Err(), err)
}

// statusBody has the fields of the response, whose names differ only in case. Times are in milliseconds.
type statusBody struct {
	holderBody
	Locked                      *bool
	Finished, Blocked           bool
	QueueLength, WritersWaiting int
	PausedFor                   int64
	Warning                     string
	LastRun                     *runBody
	Holders                     []struct {
		holderBody
		PermitNumbers []int
	}
	Leftovers []struct {
		Kind, Acquisition, Note string
		Nodes                   int
		Remaining               int64
	}
}

type holderBody struct {
	Note               string
	HeldFor, Remaining int64
	Revoked            bool
}

func (h holderBody) asHolder(permits []int) Holder {
	return Holder{Note: h.Note, HeldFor: millis(h.HeldFor), Remaining: millis(h.Remaining), Permits: permits, Revoked: h.Revoked}
}

func (b *statusBody) asStatus() Status {
	s := Status{
		Locked: *b.Locked, Holder: b.asHolder(nil), Finished: b.Finished,
		QueueLength: b.QueueLength, WritersWaiting: b.WritersWaiting, Blocked: b.Blocked,
		PausedFor: millis(b.PausedFor), Warning: b.Warning, LastRun: b.LastRun.asRun(),
	}
	for _, h := range b.Holders {
		s.Holders = append(s.Holders, h.asHolder(h.PermitNumbers))
	}
	for _, l := range b.Leftovers {
		s.Leftovers = append(s.Leftovers,
			Leftover{Kind: l.Kind, Nodes: l.Nodes, Acquisition: l.Acquisition, Note: l.Note, Remaining: millis(l.Remaining)})
	}
	return s
}
