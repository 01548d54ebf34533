package everlock_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"regexp"
	"strings"
	"testing"
	"time"

	"everlock"
)

const (
	oddNote    = "a\nb\x1b[2J\u009b\u202e<b>\"c\"</b>"
	quotedNote = `"a\nb\x1b[2J\u009b\u202e<b>\"c\"</b>"`
)

func heldError(t *testing.T, client *everlock.Client, name string, options ...everlock.Option) (held *everlock.HeldError) {
	t.Helper()
	_, err := client.TryLock(t.Context(), name, options...)
	is(t, err, everlock.ErrHeld)
	equal(t, errors.As(err, &held), true)
	equal(t, held.Error(), err.Error())
	return held
}

func TestTheErrorAndTheEventNameTheHolderButNotItsOwnerID(t *testing.T) {
	withHooks(t, func(t *testing.T, clientWith func(hook) *everlock.Client) {
		var d diary
		client, other := clientWith(d.add), clientWith(nil)
		_, err := other.Manual().Acquire(t.Context(), "a\n", time.Minute, everlock.Note(oddNote))
		is(t, err, nil)
		held := heldError(t, client, "a\n")
		equal(t, held.Holder, oddNote)
		// The pattern covers the whole message, so that has no room for an owner id.
		pattern := `^everlock: the lock is busy: "(staging:)?a\\n": the lock is held by ` + regexp.QuoteMeta(quotedNote) +
			`: its lease ends in \d{4,5} ms at the latest, unless it is renewed \(contended\)$`
		if !regexp.MustCompile(pattern).MatchString(held.Error()) {
			t.Fatal(held)
		}
		d.expect(t, everlock.LockEvent{Kind: "refused", Name: "a\n", Reason: "contended", Holder: oddNote})

		grant, err := other.Manual().Acquire(t.Context(), "b", time.Minute, everlock.Note(""))
		is(t, err, nil)
		held = heldError(t, client, "b")
		equal(t, []any{held.Holder, strings.Contains(held.Error(), grant.Owner)}, []any{"", false})

		take(t, other, "c", everlock.Shared(), everlock.Note("reader"))
		equal(t, heldError(t, client, "c").Holder, "")
		take(t, other, "d", everlock.Permits(2), everlock.Take(2), everlock.Note("pool"))
		equal(t, heldError(t, client, "d", everlock.Permits(2)).Holder, "pool")
		equal(t, heldError(t, client, "d").Holder, "")
		equal(t, heldError(t, client, "a\n", everlock.Shared()).Holder, oddNote)
	})
}

func TestANameAndANoteStayTextInTheLog(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	client := connectWith(t, startCluster(t, 1).startProxy(t), everlock.Config{
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
		OnEvent: func(_ context.Context, event everlock.LockEvent) {
			panic(event.Holder)
		},
	})
	grant, err := client.Manual().Acquire(t.Context(), oddNote, time.Minute, everlock.Note(oddNote))
	is(t, err, nil)
	heldError(t, client, oddNote)
	hasInOrder(t, log.String(), "lock="+quotedNote, "panic="+quotedNote)
	secret, _, _ := strings.Cut(grant.Owner, "#")
	equal(t, []any{strings.Count(log.String(), "\n"), strings.Contains(log.String(), secret)}, []any{1, false})
}
