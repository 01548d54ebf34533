package everlock

import (
	"cmp"
	"context"
	"errors"
	"time"
)

const (
	minPeriod, maxPeriod = time.Second, 62 * 24 * time.Hour
	maxRetries           = 10
	// The longest time for which the start of a job waits through an outage.
	longestPatience = 10 * time.Minute
)

// Retries lets other machines repeat a run of [Client.RunJob] that has failed or died, up to n times in a period. A
// call that finds a run going then waits for its end.
func Retries(n int) Option { return func(w *wish) { w.Retries = n } }

// RunJob runs a scheduled job on one machine, and records its outcome. The period says how often your scheduler calls
// it. It returns false and no error if a run began less than half a period ago, or is still going. It waits through an
// outage for an eighth of the period, and ten minutes at most.
//
// The work runs as in [Client.Do]. An error or a panic is recorded as a failure, and is passed on. It takes the options
// [Retries], [Lease], [MaxHold] and [Note].
func (c *Client) RunJob(
	ctx context.Context, name string, period time.Duration, work func(ctx context.Context, token uint64) error,
	options ...Option,
) (hasRun bool, err error) {
	lock, err := c.Lock(ctx, name, asJob(period, options)...)
	if err != nil {
		if errors.Is(err, ErrHeld) {
			return false, ctx.Err()
		}
		return false, err
	}
	return true, c.doUnder(ctx, lock, name, func(ctx context.Context, token uint64) error {
		outcome := "failed" // This also stands for a panic.
		defer func() { lock.setOutcome(outcome) }()
		err := work(ctx, token)
		if err == nil {
			outcome = "succeeded"
		}
		return err
	})
}

// StartJob is [Client.RunJob] for a scheduler that locks and unlocks in two calls. It returns [ErrHeld] if the job is
// skipped. [Lock.Unlock] records the outcome "ended", which is no success. So it takes no [Retries].
func (c *Client) StartJob(ctx context.Context, name string, period time.Duration, options ...Option) (*Lock, error) {
	return c.Lock(ctx, name, append(asJob(period, options), func(w *wish) { w.lacksOutcome = true })...)
}

func asJob(period time.Duration, options []Option) []Option {
	return append([]Option{func(w *wish) { w.isJob, w.period, w.Period = true, period, period.Milliseconds() }}, options...)
}

func (w *wish) checkJob() error {
	switch {
	case w.Retries != 0 && (!w.isJob || w.lacksOutcome):
		return invalid("Retries needs the outcome of a run: use it with RunJob")
	case !w.isJob:
	case w.period < minPeriod || w.period > maxPeriod:
		return invalid("the period is %v, and must be from %v to 62 days", w.period, minPeriod)
	case w.Retries < 0 || w.Retries > maxRetries:
		return invalid("Retries is %d, and must be 0 to %d", w.Retries, maxRetries)
	case w.isSemaphore || w.Shared || w.FIFO || len(w.Also) > 0 || w.wait != forever || w.minHold != 0 || w.hasTimeLimit:
		return invalid("a job takes only the options Retries, Lease, MaxHold and Note")
	}
	return nil
}

// patience returns how long the start of a job goes on in an outage. The client decides that, since no proxy may answer.
func (w *wish) patience() time.Duration { return min(w.period/8, longestPatience) }

func (l *Lock) setOutcome(outcome string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.outcome = outcome
}

// ending returns the fields of the release. The caller holds the mutex, and has let the lock notice a loss.
func (l *Lock) ending() request {
	fields := l.wish.held()
	if !l.wish.isJob || l.isUnused.Load() {
		return fields
	}
	fields.Period, fields.Retries, fields.Outcome = l.wish.Period, l.wish.Retries, cmp.Or(l.outcome, "ended")
	if l.stopReason != "" {
		fields.Outcome, fields.Reason = "stopped", l.stopReason
	}
	return fields
}

// whyStopped names a loss that happens now, as the record of a run does. The caller holds the mutex.
func (l *Lock) whyStopped() string {
	switch {
	case l.isRevoked:
		return "revoked"
	case time.Since(l.since) >= l.wish.maxHold:
		return "held_too_long"
	}
	return "lost"
}

// A Run is the record of a job's last run. Its times follow the clocks of the servers.
type Run struct {
	// Outcome is "running", "succeeded", "failed", "stopped" by everlock, "ended" with an unknown result, or "abandoned"
	// by a holder that has stopped renewing. Later releases may add outcomes.
	Outcome string
	// ExitCode is that of a command that has failed, and otherwise 0.
	ExitCode int
	// Reason says why a run was stopped: "lost", "revoked", "held_too_long" or "cancelled". Later releases may add reasons.
	Reason string
	// Note is the text of the holder's option [Note], by default its host and process.
	Note string
	// Period is that of the job, or 0 if its scheduler has named none.
	Period time.Duration
	// Retry is 0 for the first run of a period, and counts its repetitions.
	Retry int
	// StartedAt and EndedAt are the times of the run. EndedAt is zero while it goes on, and if it is abandoned.
	StartedAt, EndedAt time.Time
	// SucceededAt is the end of the last success, which may be that of an earlier run. It is zero if none is known.
	SucceededAt time.Time
	// SinceSuccess is the age of SucceededAt, or 0 if that is zero.
	SinceSuccess time.Duration
	// Overdue reports that no run is going, and that none has begun for one and a half periods.
	Overdue bool

	_ struct{} // Later releases may add fields.
}

type runBody struct {
	Outcome, Reason, Note                                 string
	ExitCode, Retry                                       int
	Period, StartedAt, EndedAt, SucceededAt, SinceSuccess int64
	Overdue                                               bool
}

func (b *runBody) asRun() *Run {
	if b == nil {
		return nil
	}
	at := func(unixMillis int64) time.Time {
		if unixMillis == 0 {
			return time.Time{}
		}
		return time.UnixMilli(unixMillis)
	}
	return &Run{
		Outcome: b.Outcome, ExitCode: b.ExitCode, Reason: b.Reason, Note: b.Note, Period: millis(b.Period), Retry: b.Retry,
		StartedAt: at(b.StartedAt), EndedAt: at(b.EndedAt), SucceededAt: at(b.SucceededAt),
		SinceSuccess: millis(b.SinceSuccess), Overdue: b.Overdue,
	}
}
