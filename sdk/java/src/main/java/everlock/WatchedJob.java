package everlock;

import everlock.internal.Threads;
import everlock.internal.hold.JobHolding;

/** Reports the end of a ShedLock job's hold. ShedLock passes no unlock on after an extension has failed. */
final class WatchedJob implements JobHolding {
    private final JobHolding job;
    private final Stopwatch watch;
    private final boolean mayStartThreads;

    WatchedJob(JobHolding job, Stopwatch watch, boolean mayStartThreads) {
        this.job = job;
        this.watch = watch;
        this.mayStartThreads = mayStartThreads;
    }

    @Override
    public long token() {
        return job.token();
    }

    @Override
    public long age() {
        return job.age();
    }

    @Override
    public boolean isLost() {
        return job.isLost();
    }

    @Override
    public boolean extend(long most) {
        boolean isExtended = job.extend(most);
        if (!isExtended) {
            end();
        }
        return isExtended;
    }

    @Override
    public void unlock(long least) {
        job.unlock(least);
        end();
    }

    /** Another thread than the job's may be that of a {@code KeepAliveLockProvider}, which extends other jobs, too. */
    private void end() {
        if (!watch.claimEnd()) {
            return;
        }
        if (watch.isInCaller() || !mayStartThreads) {
            watch.end(job.isLost());
        } else {
            Threads.forAction(() -> watch.end(job.isLost())).start();
        }
    }
}
