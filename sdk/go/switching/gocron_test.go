// What the page says about gocron, on its real scheduler. The tests start each run by hand, so that no clock matters.

package switching

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
	"github.com/google/uuid"
)

func nothing() {}

// runNow repeats a request that the scheduler has not taken within its 100 ms. After a second, it may have taken it.
func runNow(t *testing.T, job gocron.Job) {
	t.Helper()
	eventually(t, "the scheduler takes the run", func() bool {
		began := time.Now()
		err := job.RunNow()
		if errors.Is(err, gocron.ErrJobRunNowFailed) && time.Since(began) < time.Second {
			return false
		}
		is(t, err, nil)
		return true
	})
}

// A machine has a scheduler with one job, which is not due during a test.
type machine struct {
	job gocron.Job
	// ended gets nil after a run and its release, or the error of the locker.
	ended chan error
}

type unlocker func(context.Context) error

func (u unlocker) Unlock(ctx context.Context) error { return u(ctx) }

type lockerFunc func(context.Context, string) (gocron.Lock, error)

func (f lockerFunc) Lock(ctx context.Context, job string) (gocron.Lock, error) { return f(ctx, job) }

// reporting returns a locker that sends the result of each release to the machine.
func (m *machine) reporting(l gocron.Locker) gocron.Locker {
	return lockerFunc(func(ctx context.Context, job string) (gocron.Lock, error) {
		lock, err := l.Lock(ctx, job)
		return unlocker(func(ctx context.Context) error {
			err := lock.Unlock(ctx)
			m.ended <- err
			return err
		}), err
	})
}

func newMachine(t *testing.T, l gocron.Locker, task any, options ...gocron.JobOption) *machine {
	m := &machine{ended: make(chan error, 1)}
	m.start(t, l, task, options...)
	return m
}

func (m *machine) start(t *testing.T, l gocron.Locker, task any, options ...gocron.JobOption) {
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(m.reporting(l)))
	is(t, err, nil)
	refused := gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { m.ended <- err })
	m.job, err = scheduler.NewJob(gocron.DurationJob(24*time.Hour), gocron.NewTask(task), append(options, gocron.WithEventListeners(refused))...)
	is(t, err, nil)
	scheduler.Start()
	t.Cleanup(func() { _ = scheduler.Shutdown() })
}

// run returns the result of one run.
func (m *machine) run(t *testing.T) error {
	runNow(t, m.job)
	select {
	case err := <-m.ended:
		return err
	case <-time.After(patience):
		t.Fatal("the run has not ended")
		return nil
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestTheRecipeForGocronRunsAJobOnceOnThreeMachines(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	var runs, finished atomic.Int64
	// A machine has finished when it was refused, or has released the lock.
	count := func(r *http.Request) (*http.Response, error) {
		response, err := http.DefaultTransport.RoundTrip(r)
		if err == nil && (response.StatusCode == http.StatusConflict || strings.HasSuffix(r.URL.Path, "release")) {
			finished.Add(1)
		}
		return response, err
	}
	for i := range int64(3) {
		locks, err := everlock.New(everlock.Config{URLs: []string{d.url}, Transport: roundTripper(count)})
		is(t, err, nil)
		scheduler, err := scheduleReport(locks, func() { runs.Add(1) })
		is(t, err, nil)
		scheduler.Start()
		runNow(t, scheduler.Jobs()[0])
		eventually(t, "the machine has finished", func() bool { return finished.Load() > i })
		is(t, scheduler.Shutdown(), nil)
	}
	equal(t, runs.Load(), 1)
}

func TestTheTableForGocron(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	twoHourly := locker{d.locks, 2 * time.Hour}
	// keptFor returns the minutes for which a finished job keeps its lock.
	keptFor := func(t *testing.T, name string) int {
		status, err := d.locks.Status(t.Context(), name)
		is(t, err, nil)
		equal(t, status.Finished, true)
		return minutes(status.Remaining)
	}
	eachRow(t, "With gocron", map[string]func(*testing.T){
		"WithDistributedLocker(locker) | All jobs of the scheduler have the locker's period.": func(t *testing.T) {
			for _, name := range []string{"one", "other"} {
				is(t, newMachine(t, twoHourly, nothing, gocron.WithName(name)).run(t), nil)
				equal(t, keptFor(t, name), 60)
			}
		},
		"WithDistributedJobLocker(locker) | This job has its own period.": func(t *testing.T) {
			m := &machine{ended: make(chan error, 1)}
			own := gocron.WithDistributedJobLocker(m.reporting(locker{d.locks, 40 * time.Minute}))
			m.start(t, twoHourly, nothing, gocron.WithName("own"), own)
			is(t, m.run(t), nil)
			equal(t, keptFor(t, "own"), 20)
		},
		"WithName(name) | The lock has this name.": func(t *testing.T) {
			is(t, newMachine(t, twoHourly, nothing, gocron.WithName("named")).run(t), nil)
			is(t, errorOf(d.locks.TryLock(t.Context(), "named")), everlock.ErrHeld)
		},
		"a job without WithName | The lock has the name of the job's function.": func(t *testing.T) {
			is(t, newMachine(t, twoHourly, nothing).run(t), nil)
			equal(t, keptFor(t, "switching.nothing"), 60)
			is(t, newMachine(t, twoHourly, nothing).run(t), everlock.ErrHeld)
		},
		"Locker.Lock | StartJob skips the job if it is running, or began less than half a period ago.": func(t *testing.T) {
			d.take(t, "busy", everlock.Lease(long))
			is(t, newMachine(t, twoHourly, func() { t.Error("it has run") }, gocron.WithName("busy")).run(t), everlock.ErrHeld)
		},
		"Lock.Unlock | Unlock records the run as ended, since gocron does not tell its outcome.": func(t *testing.T) {
			m, began := newMachine(t, locker{d.locks, 2 * time.Second}, nothing, gocron.WithName("again")), time.Now()
			is(t, m.run(t), nil)
			status, err := d.locks.Status(t.Context(), "again")
			is(t, err, nil)
			equal(t, status.LastRun.Outcome, "ended")
			eventually(t, "the job runs again", func() bool { return m.run(t) == nil })
			equal(t, time.Since(began) > 900*time.Millisecond, true)
		},
		"AfterLockError(listener) | The listener gets ErrHeld or ErrUnavailable.": func(t *testing.T) {
			d := deploy(t, 1)
			m := newMachine(t, locker{d.locks, 8 * time.Second}, func() { t.Error("it has run") }, gocron.WithName("a"))
			d.take(t, "a", everlock.Lease(long))
			is(t, m.run(t), everlock.ErrHeld)
			d.nodes[0].kill()
			is(t, m.run(t), everlock.ErrUnavailable)
		},
		"RunNow() | The run is skipped within half a period after the last start.": func(t *testing.T) {
			runs := 0
			m := newMachine(t, twoHourly, func() { runs++ }, gocron.WithName("by hand"))
			is(t, m.run(t), nil)
			is(t, m.run(t), everlock.ErrHeld)
			equal(t, runs, 1)
		},
	})
}

func TestAJobOfGocronIsNotToldOfALoss(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	var lock *everlock.Lock
	limited := lockerFunc(func(ctx context.Context, job string) (_ gocron.Lock, err error) {
		lock, err = d.locks.Lock(ctx, job, everlock.TimeLimit(short))
		return lock, err
	})
	var told error
	job := func(ctx context.Context) {
		<-lock.Context().Done()
		told = ctx.Err()
	}
	is(t, newMachine(t, limited, job).run(t), everlock.ErrLost)
	is(t, told, nil)
}

func TestAMachineWithBothLockersExcludesOldAndNewMachines(t *testing.T) {
	t.Parallel()
	d := deploy(t, 1)
	old := lockerFunc(func(_ context.Context, job string) (gocron.Lock, error) {
		mutex := d.mutex(job)
		return unlocker(func(context.Context) error { return errorOf(mutex.Unlock()) }), mutex.TryLock()
	})
	next, runs := locker{d.locks, time.Hour}, 0
	both := func(name string, job func()) *machine {
		return newMachine(t, bothLockers{old, next}, job, gocron.WithName(name))
	}
	var ofOld, ofNext error
	is(t, both("a", func() {
		ofOld, ofNext = errorOf(old.Lock(t.Context(), "a")), errorOf(next.Lock(t.Context(), "a"))
	}).run(t), nil)
	isA[*redsync.ErrTaken](t, ofOld)
	is(t, ofNext, everlock.ErrHeld)

	// The minimum hold stops the later steps of a move, but no old machine.
	is(t, both("a", func() { runs++ }).run(t), everlock.ErrHeld)
	is(t, errorOf(old.Lock(t.Context(), "a")), nil)

	d.takeOld(t, "b")
	isA[*redsync.ErrTaken](t, both("b", func() { runs++ }).run(t))
	equal(t, runs, 0)
}
