package everlock

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"runtime/debug"
	"strings"
	"time"
)

// This file tells [Config.OnEvent] of waits and holds. Only the goroutine of a caller runs the hook, and it then has
// no mutex. So a hook that blocks delays no renewal.

// A LockEvent is the end of a wait or of a hold. Later releases may add kinds.
type LockEvent struct {
	// Kind is "acquired" or "refused" after a wait, and "released" or "lost" after a hold.
	Kind string
	// Name is that of the lock, without the client's prefix. With [Also], it is the first one.
	Name string
	// Duration is the time of that wait or hold.
	Duration time.Duration
	// Reason is the code of a refusal, such as "contended" or "unavailable". It is empty for other kinds.
	Reason string
	// Token is the fencing token. It is 0 after a refusal.
	Token uint64
	// Holder is that of the [HeldError] of a refusal, and otherwise empty.
	Holder string

	_ struct{} // Later releases may add fields.
}

// A stopwatch times one wait, and then its hold. A nil one reports nothing.
type stopwatch struct {
	client *Client
	ctx    context.Context
	name   string
	since  time.Time
}

// ofHook is the key that marks the context of a hook.
type ofHook struct{}

// newStopwatch returns nil without a hook, and for the locks of a hook, which would otherwise call itself without end.
func (c *Client) newStopwatch(ctx context.Context, w *wish) *stopwatch {
	if c.onEvent == nil || ctx.Value(ofHook{}) != nil || isInHook() {
		return nil
	}
	marked := context.WithValue(context.WithoutCancel(ctx), ofHook{}, true)
	return &stopwatch{client: c, ctx: marked, name: strings.TrimPrefix(w.Key, c.prefix), since: time.Now()}
}

// isInHook reads the stack, since a hook may take a lock with another context than the one that it gets.
func isInHook() bool {
	caller := reflect.ValueOf((*stopwatch).report).Pointer()
	var calls [64]uintptr
	for skipped := 0; ; skipped += len(calls) {
		count := runtime.Callers(skipped, calls[:])
		for _, call := range calls[:count] {
			if function := runtime.FuncForPC(call - 1); function != nil && function.Entry() == caller {
				return true
			}
		}
		if count < len(calls) {
			return false
		}
	}
}

// endWait reports nothing for wrong arguments, or if the caller has cancelled. A deadline is the limit of a wait.
func (s *stopwatch) endWait(l *Lock, err error) {
	if s == nil {
		return
	}
	var refused *refusal
	switch {
	case err == nil:
		s.report(LockEvent{Kind: "acquired", Token: l.Token()})
	case errors.As(err, &refused) && refused.code != "invalid_request" && !errors.Is(err, context.Canceled):
		held := new(HeldError)
		errors.As(err, &held)
		s.report(LockEvent{Kind: "refused", Reason: refused.code, Holder: held.Holder})
	}
}

// endHold takes the result of [Lock.Unlock].
func (s *stopwatch) endHold(l *Lock, err error) {
	switch {
	case s == nil:
	case errors.Is(err, ErrLost):
		s.report(LockEvent{Kind: "lost", Token: l.Token()})
	default:
		s.report(LockEvent{Kind: "released", Token: l.Token()})
	}
}

// report needs a frame of its own on the stack, for isInHook.
//
//go:noinline
func (s *stopwatch) report(event LockEvent) {
	defer func() {
		if cause := recover(); cause != nil {
			s.client.warn(s.client.prefix+s.name, "OnEvent has panicked for the event "+event.Kind,
				"panic", fmt.Sprint(cause), "stack", string(debug.Stack()))
		}
	}()
	now := time.Now()
	event.Name, event.Duration, s.since = s.name, now.Sub(s.since), now
	s.client.onEvent(s.ctx, event)
}
