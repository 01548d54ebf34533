package everlock

import (
	"cmp"
	"fmt"
	"time"
)

// A HeldError is an [ErrHeld] that tells who has the lock. Get it with [errors.AsType].
type HeldError struct {
	// Holder is the [Note] of the holder, or of one owner of a full semaphore. It is empty if none is known. Another
	// program may have put any text there, so quote it in a log. The message of the error does so.
	Holder string

	details string
}

func (e *HeldError) Error() string { return ErrHeld.Error() + e.details }

// Unwrap returns [ErrHeld].
func (e *HeldError) Unwrap() error { return ErrHeld }

// A refusal is the error of an acquire, with its code in the HTTP API.
type refusal struct {
	error
	code string
}

func (r *refusal) Unwrap() error { return r.error }

func refusalOf(key string, r *reply) error {
	code, kind := cmp.Or(r.Code, "unavailable"), kindOf(r)
	switch {
	case kind != ErrHeld:
		return &refusal{fmt.Errorf("%w: %q: %v", kind, key, r.err), code}
	case code == "contended" && r.Holder != "":
		return heldBy(key, r.Holder, millis(r.LeaseLeft))
	}
	return &refusal{&HeldError{details: fmt.Sprintf(": %q: %v", key, r.err)}, code}
}

// heldBy takes 0 for an unknown rest of the lease.
func heldBy(key, holder string, leaseLeft time.Duration) error {
	details := fmt.Sprintf(": %q: the lock is held by %q", key, holder)
	if leaseLeft > 0 {
		details += fmt.Sprintf(": its lease ends in %d ms at the latest, unless it is renewed", leaseLeft.Milliseconds())
	}
	return &refusal{&HeldError{Holder: holder, details: details + " (contended)"}, "contended"}
}
