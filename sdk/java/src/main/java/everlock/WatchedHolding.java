package everlock;

import everlock.internal.hold.Holding;
import java.util.List;
import java.util.Map;

/**
 * Reports the end of a hold. Code that has seen a loss may never release its lock, so the loss is reported as soon as
 * the thread that has acquired the lock sees it. The timer also asks for the state, and must not run a hook.
 */
final class WatchedHolding implements Holding {
    private final Holding holding;
    private final Stopwatch watch;

    WatchedHolding(Holding holding, Stopwatch watch) {
        this.holding = holding;
        this.watch = watch;
    }

    @Override
    public long token() {
        return holding.token();
    }

    @Override
    public Map<String, Long> tokens() {
        return holding.tokens();
    }

    @Override
    public List<Integer> permits() {
        return holding.permits();
    }

    @Override
    public long left() {
        long left = holding.left();
        if (left == 0) {
            reportLossInCaller();
        }
        return left;
    }

    @Override
    public void setTimeLimit(long time) throws InterruptedException {
        try {
            holding.setTimeLimit(time);
        } catch (LockLostException e) {
            reportLossInCaller();
            throw e;
        }
    }

    @Override
    public long untilTimeLimit() {
        return holding.untilTimeLimit();
    }

    @Override
    public LockLostException loss() {
        LockLostException loss = holding.loss();
        if (loss != null) {
            reportLossInCaller();
        }
        return loss;
    }

    @Override
    public void onLost(Runnable action) {
        holding.onLost(action);
    }

    @Override
    public void reportLoss() {
        if (holding.loss() != null && watch.claimEnd()) {
            watch.end(true);
        }
    }

    @Override
    public void setOutcome(String outcome) {
        holding.setOutcome(outcome);
    }

    @Override
    public void close() {
        boolean reports = watch.claimEnd();
        boolean isLost = false;
        try {
            holding.close();
        } catch (LockLostException e) {
            isLost = true;
            throw e;
        } finally {
            if (reports) {
                watch.end(isLost || holding.loss() != null);
            }
        }
    }

    private void reportLossInCaller() {
        if (watch.isInCaller()) {
            reportLoss();
        }
    }
}
