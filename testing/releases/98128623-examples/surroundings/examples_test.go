// Calls the examples for Go that are functions.

package main

import (
	"context"
	"errors"
	"log"
	"testing"
	"time"

	"everlock"
	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

// block go/3

// block go/4

// block go/5

// block recipes/15

// block switching/4

// block switching/5

// block switching/6

// block switching/7

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func connect(t *testing.T) *everlock.Client {
	locks, err := everlock.New(everlock.Config{URLs: []string{"http://127.0.0.1:8080"}})
	is(t, err, nil)
	return locks
}

// held returns an error unless a rival is refused this lock.
func held(t *testing.T, name string) error {
	if _, err := connect(t).TryLock(t.Context(), name); !errors.Is(err, everlock.ErrHeld) {
		return errors.Join(errors.New(name+" is not held"), err)
	}
	return nil
}

func TestFirstProgram(*testing.T) {
	main()
}

func TestTimeLimits(t *testing.T) {
	step := func(_ context.Context, name string) error { return held(t, name) }
	is(t, importAll(t.Context(), connect(t), []string{"import", "import"}, step), nil)
	is(t, sendInvoices(t.Context(), connect(t), []string{"invoices", "invoices"}, step), nil)
}

func TestAnotherClientReleases(t *testing.T) {
	send := func(owner string, _ uint64) error {
		return runExport(t.Context(), connect(t), owner, func() error { return held(t, "export") })
	}
	is(t, enqueueExport(t.Context(), connect(t), send), nil)
	is(t, enqueueExport(t.Context(), connect(t), send), nil)
}

func TestAJobRunsOnce(t *testing.T) {
	ran := errors.New("the job has run")
	job := func(context.Context, uint64) error { return ran }
	is(t, runNightly(t.Context(), connect(t), "nightly", job), ran)
	is(t, runNightly(t.Context(), connect(t), "nightly", job), nil)
}

func TestLeader(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	is(t, lead(ctx, connect(t), func(context.Context, uint64) error {
		defer cancel()
		is(t, held(t, "leader"), nil)
		return nil
	}), context.Canceled)
}

func TestGocron(t *testing.T) {
	outcome := make(chan error, 1)
	scheduler, err := scheduleReport(connect(t), func() { outcome <- held(t, "report") })
	is(t, err, nil)
	scheduler.Start()
	is(t, scheduler.Jobs()[0].RunNow(), nil)
	select {
	case err := <-outcome:
		is(t, errors.Join(err, scheduler.Shutdown()), nil)
	case <-time.After(time.Minute):
		t.Fatal("the job has not run")
	}
}

// renamed stands for the old locker, whose locks differ from the new ones.
type renamed struct{ locker }

func (r renamed) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	return r.locker.Lock(ctx, "old-"+job)
}

func TestBothLockers(t *testing.T) {
	next := locker{connect(t), time.Second}
	lock, err := bothLockers{renamed{next}, next}.Lock(t.Context(), "job")
	is(t, err, nil)
	is(t, errors.Join(held(t, "old-job"), held(t, "job"), lock.Unlock(t.Context())), nil)
}

func TestRedsync(t *testing.T) {
	pool := goredis.NewPool(redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379"}))
	mutex := redsync.New(pool).NewMutex("both", redsync.WithExpiry(time.Minute))
	is(t, withBothLocks(t.Context(), mutex, connect(t), func(context.Context, uint64) error {
		return held(t, "both")
	}), nil)
}
