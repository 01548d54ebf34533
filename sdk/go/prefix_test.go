package everlock_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"everlock"
)

type prefixRow struct {
	Prefix, Cause string
	BeforeNames   string `json:"before_names"`
}

func prefixRows(t *testing.T) (accepted, refused []prefixRow) {
	var rows struct{ Accepted, Refused []prefixRow }
	text, err := os.ReadFile("../../testing/scenarios/prefixes.json")
	is(t, err, nil)
	is(t, json.Unmarshal(text, &rows), nil)
	return rows.Accepted, rows.Refused
}

// refusalOf returns the error of New, and the texts that it has in quotes.
func refusalOf(t *testing.T, prefix string) (message string, quoted []string) {
	t.Helper()
	_, err := everlock.New(everlock.Config{URLs: []string{"http://127.0.0.1:1"}, Prefix: prefix})
	is(t, err, everlock.ErrInvalid)
	for _, literal := range regexp.MustCompile(`"(\\.|[^"\\])*"`).FindAllString(err.Error(), -1) {
		text, err := strconv.Unquote(literal)
		is(t, err, nil)
		quoted = append(quoted, text)
	}
	return err.Error(), quoted
}

func hasInOrder(t *testing.T, message string, parts ...string) {
	t.Helper()
	rest, found := message, false
	for _, part := range parts {
		if _, rest, found = strings.Cut(rest, part); !found {
			t.Fatalf("%q is missing or too early in: %s", part, message)
		}
	}
}

func TestOnlyTheSettingGoesBeforeNames(t *testing.T) {
	t.Setenv("EVERLOCK_PREFIX", "other")
	proxy := startCluster(t, 1).startProxy(t)
	staging := connectWith(t, proxy, everlock.Config{Prefix: "staging"})
	lock := take(t, staging, "a", everlock.Also("b"))
	equal(t, slices.Sorted(maps.Keys(lock.Tokens())), []string{"a", "b"})
	equal(t, statusOf(t, staging, "a").Locked, true)
	is(t, try(t, staging, ""), everlock.ErrInvalid)
	plain := connectWith(t, proxy, everlock.Config{Prefix: everlock.NoPrefix})
	is(t, try(t, plain, "a"), nil)
	is(t, try(t, plain, "staging:b"), everlock.ErrHeld)
	is(t, lock.Unlock(t.Context()), nil)
}

func TestTheVariableNeedsAnExplicitPrefix(t *testing.T) {
	t.Setenv("EVERLOCK_PREFIX", "staging")
	message, quoted := refusalOf(t, "")
	hasInOrder(t, message, "EVERLOCK_PREFIX is set", "To keep its locks", "NoPrefix", "stop all", "leases", `"staging"`)
	equal(t, quoted, []string{"staging"})
	is(t, try(t, new(everlock.Fake).Client(), "a"), nil)

	// The error must not advise a prefix that would be refused.
	t.Setenv("EVERLOCK_PREFIX", "staging\r")
	message, quoted = refusalOf(t, "")
	hasInOrder(t, message, "NoPrefix", "stop all", "correct the variable, which begins or ends with white space")
	equal(t, len(quoted), 0)

	t.Setenv("EVERLOCK_PREFIX", " \r")
	connect(t, "http://127.0.0.1:1")
}

func TestTheTableOfPrefixes(t *testing.T) {
	t.Parallel()
	accepted, refused := prefixRows(t)
	proxy := startCluster(t, 1).startProxy(t)
	plain := connectWith(t, proxy, everlock.Config{Prefix: everlock.NoPrefix})
	for i, row := range accepted {
		name := fmt.Sprint("accepted-", i)
		lock := take(t, connectWith(t, proxy, everlock.Config{Prefix: row.Prefix}), name)
		is(t, try(t, plain, row.BeforeNames+name), everlock.ErrHeld)
		is(t, lock.Unlock(t.Context()), nil)
	}
	// A byte order mark alone is no blank prefix: locks may exist under it.
	for _, row := range append(refused, prefixRow{Prefix: "\ufeff", Cause: "begins or ends with white space"}) {
		message, quoted := refusalOf(t, row.Prefix)
		hasInOrder(t, message, row.Cause, "To keep", "NoPrefix", "stop all", "leases")
		equal(t, quoted, []string{row.Prefix, row.Prefix + ":"})
		lock := take(t, plain, quoted[1]+"a")
		is(t, try(t, plain, row.Prefix+":a"), everlock.ErrHeld)
		is(t, lock.Unlock(t.Context()), nil)
	}
}
