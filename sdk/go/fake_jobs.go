package everlock

import (
	"context"
	"errors"
	"time"
)

// A fakeRun is the last run of a job. The mutex of the Fake guards it.
type fakeRun struct {
	Run
	lock *Lock
	// repeatsUntil is the end of the half period that the first run has begun.
	repeatsUntil time.Time
}

func (f *Fake) startRun(ctx context.Context, c *Client, w *wish) (*Lock, error) {
	if err := w.checkAsProxy(); err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	var held error
	for ctx.Err() == nil {
		if err := f.admit(w.Key); err != nil {
			return nil, err
		}
		others, last := f.holdersOf(w.Key), f.runs[w.Key]
		isRetry := w.Retries > 0 && last != nil && time.Until(last.repeatsUntil) > 0
		// A call that has waited for a run begins no new period.
		hasTry := isRetry && last.Retry < w.Retries || !isRetry && held == nil
		if hasTry && len(others) == 0 && !f.busy[w.Key] {
			return f.grantRun(ctx, c, w, isRetry), nil
		}
		if held = contended(w, others); !isRetry || !hasTry || last.Outcome != "running" {
			return nil, held
		}
		f.sleep(ctx, []time.Time{last.repeatsUntil})
	}
	return nil, errors.Join(ctx.Err(), held)
}

// The callers of the following methods hold the mutex.

func (f *Fake) grantRun(ctx context.Context, c *Client, w *wish, isRetry bool) *Lock {
	now := time.Now()
	run := &fakeRun{Outcome: "running", Note: w.note, Period: w.period, StartedAt: now, repeatsUntil: now.Add(w.period / 2)}
	if last := f.runs[w.Key]; last != nil {
		run.SucceededAt = last.SucceededAt
		if isRetry {
			run.Retry, run.repeatsUntil = last.Retry+1, last.repeatsUntil
		}
	}
	if w.Retries == 0 {
		w.minHold = w.period / 2
	}
	if f.runs == nil {
		f.runs = map[string]*fakeRun{}
	}
	run.lock, f.runs[w.Key] = f.grant(ctx, c, w, nil), run
	return run.lock
}

// endRun records the first outcome of a job's lock. It returns how long the lock stays for it, from its grant.
func (f *Fake) endRun(l *Lock, outcome, reason string) (stays time.Duration) {
	run := f.runs[l.wish.Key]
	if run == nil || run.lock != l || run.Outcome != "running" {
		return 0
	}
	if outcome == "" {
		run.Outcome = "abandoned"
		return 0
	}
	run.Outcome, run.Reason, run.EndedAt = outcome, reason, time.Now()
	if outcome != "succeeded" {
		return 0
	}
	run.SucceededAt = run.EndedAt
	return run.Period / 2
}

func (f *Fake) lastRun(name string) *Run {
	last := f.runs[name]
	if last == nil {
		return nil
	}
	run := last.Run
	run.Overdue = run.Outcome != "running" && time.Since(run.StartedAt) > run.Period*3/2
	if !run.SucceededAt.IsZero() {
		run.SinceSuccess = time.Since(run.SucceededAt)
	}
	return &run
}
