package everlock_test

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"everlock"
)

func TestOnlyTheSettingGoesBeforeNames(t *testing.T) {
	t.Setenv("EVERLOCK_PREFIX", "other")
	urls := []string{startCluster(t, 1).startProxy(t).url()}
	with := func(prefix string, warnings int) *everlock.Client {
		var log strings.Builder
		client, err := everlock.New(everlock.Config{URLs: urls, Prefix: prefix, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		is(t, err, nil)
		equal(t, strings.Count(log.String(), "EVERLOCK_PREFIX"), warnings)
		return client
	}
	staging := with("staging", 0)
	lock := take(t, staging, "a", everlock.Also("b"))
	equal(t, slices.Sorted(maps.Keys(lock.Tokens())), []string{"a", "b"})
	equal(t, statusOf(t, staging, "a").Locked, true)
	is(t, try(t, staging, ""), everlock.ErrInvalid)
	for _, plain := range []*everlock.Client{with("", 1), with(everlock.NoPrefix, 0)} {
		is(t, try(t, plain, "a"), nil)
		is(t, try(t, plain, "staging:b"), everlock.ErrHeld)
	}
	is(t, lock.Unlock(t.Context()), nil)
}
