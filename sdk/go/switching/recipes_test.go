// The Go code of the page. TestThePagePrintsTheseRecipes keeps the two alike.

package switching

import (
	"context"
	"errors"
	"time"

	"everlock"
	"github.com/go-co-op/gocron/v2"
	"github.com/go-redsync/redsync/v4"
)

type locker struct {
	locks  *everlock.Client
	period time.Duration
}

func (l locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	return l.locks.StartJob(ctx, job, l.period)
}

func scheduleReport(locks *everlock.Client, report func()) (gocron.Scheduler, error) {
	scheduler, err := gocron.NewScheduler(gocron.WithDistributedLocker(locker{locks, 24 * time.Hour}))
	if err != nil {
		return nil, err
	}
	_, err = scheduler.NewJob(gocron.CronJob("0 3 * * *", false), gocron.NewTask(report), gocron.WithName("report"))
	return scheduler, err
}

type bothLockers struct{ old, next gocron.Locker }

func (b bothLockers) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	old, err := b.old.Lock(ctx, job)
	if err != nil {
		return nil, err
	}
	next, err := b.next.Lock(ctx, job)
	if err != nil {
		return nil, errors.Join(err, old.Unlock(ctx))
	}
	return bothLocks{old, next}, nil
}

type bothLocks struct{ old, next gocron.Lock }

func (b bothLocks) Unlock(ctx context.Context) error {
	return errors.Join(b.next.Unlock(ctx), b.old.Unlock(ctx))
}

func sendInvoices(ctx context.Context, locks *everlock.Client, customers []string,
	send func(context.Context, string) error) (err error) {
	// Before: mutex := rs.NewMutex("invoices", redsync.WithExpiry(time.Minute)), and mutex.LockContext(ctx)
	lock, err := locks.Lock(ctx, "invoices", everlock.TimeLimit(time.Minute), everlock.Wait(5*time.Second))
	if err != nil {
		return err
	}
	// Before: mutex.UnlockContext(ctx)
	defer func() { err = errors.Join(err, lock.Unlock(ctx)) }()
	for _, customer := range customers {
		if err := send(lock.Context(), customer); err != nil {
			return err
		}
		// Before: mutex.ExtendContext(ctx)
		if err := lock.SetTimeLimit(ctx, time.Minute); err != nil {
			return err
		}
	}
	return nil
}

func withBothLocks(ctx context.Context, mutex *redsync.Mutex, locks *everlock.Client,
	work func(ctx context.Context, token uint64) error) error {
	if err := mutex.LockContext(ctx); err != nil {
		return err
	}
	// The wait for everlock's lock may use up half of the expiry, so the mutex is extended after it.
	err := locks.Do(ctx, mutex.Name(), func(ctx context.Context, token uint64) error {
		if _, err := mutex.ExtendContext(ctx); err != nil {
			return err
		}
		return work(ctx, token)
	}, everlock.Wait(time.Until(mutex.Until())/2))
	_, unlocked := mutex.UnlockContext(context.WithoutCancel(ctx))
	return errors.Join(err, unlocked)
}
