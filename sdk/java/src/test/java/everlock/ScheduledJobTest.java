package everlock;

import static everlock.Servers.inThread;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Moment;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.Future;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;

/** Runs scheduled jobs on real servers with the times of the README. Times are in milliseconds. */
class ScheduledJobTest {
    private static final long DAY = Duration.ofDays(1).toMillis();
    private static final long SCALED_PERIOD = 24_000;

    private record Recipe(long period, long least, long most) {
        Recipe scaled() {
            return new Recipe(SCALED_PERIOD, least * SCALED_PERIOD / period, most * SCALED_PERIOD / period);
        }

        /** Starts the job on one instance, and returns whether it has run there. */
        boolean runs(Everlock locks, String name) throws InterruptedException {
            if (most == 0) {
                return locks.job(name, Duration.ofMillis(period)).run(held -> { });
            }
            var job = new LockConfiguration(Instant.now(), name, Duration.ofMillis(most), Duration.ofMillis(least));
            Optional<SimpleLock> turn = new EverlockLockProvider(locks).lock(job);
            turn.ifPresent(SimpleLock::unlock);
            return turn.isPresent();
        }
    }

    /** A job with a period, which has no {@code most}, and the example for ShedLock. */
    private static Set<Recipe> recipes() throws IOException {
        var recipes = new HashSet<>(Set.of(new Recipe(DAY, DAY / 2, 0)));
        for (var it : Readme.find("lockAtLeastFor = \"(\\w+)\", lockAtMostFor = \"(\\w+)\"")) {
            recipes.add(new Recipe(DAY, millis(it.group(1)), millis(it.group(2))));
        }
        return recipes;
    }

    private static long millis(String time) {
        return Duration.parse("PT" + time).toMillis();
    }

    @Test
    void eachMinimumIsAtMostHalfThePeriod() throws IOException {
        for (Recipe it : recipes()) {
            assertTrue(2 * Math.max(it.least, it.most) <= it.period, it.toString());
        }
    }

    @InBothModes
    void noPeriodIsSkipped(Mode mode) throws Exception {
        // The times from each run to the next, in 24ths of the period.
        var stories = Map.of("short day", List.of(23), "delayed start", List.of(18), "repeated run", List.of(13, 13));
        try (var servers = new Servers(1)) {
            var instances = List.of(servers.gateway(mode).client(), servers.gateway(mode).client());
            for (Everlock locks : instances) {
                locks.mutex("first request").acquire().close();
            }
            var results = new ArrayList<Future<?>>();
            for (Recipe recipe : recipes()) {
                stories.forEach((story, gaps) -> results.add(inThread(() -> {
                    String name = story + " of " + recipe;
                    runsOnce(recipe.scaled(), instances, name);
                    for (int gap : gaps) {
                        Thread.sleep(gap * SCALED_PERIOD / 24);
                        runsOnce(recipe.scaled(), instances, name);
                    }
                    return null;
                })));
            }
            for (Future<?> result : results) {
                result.get();
            }
        }
    }

    private static void runsOnce(Recipe recipe, List<Everlock> instances, String name) throws InterruptedException {
        Moment began = Moment.now();
        assertTrue(recipe.runs(instances.get(0), name), "skipped: " + name);
        // A busy machine may delay the second instance beyond a scaled minimum. The next test has the real ones.
        assertFalse(recipe.runs(instances.get(1), name) && began.elapsed() < recipe.least * 0.99, "twice: " + name);
    }

    @InBothModes
    void aJobRunsTwiceOnlyOnRequestOrAfterItsMinimumIsLost(Mode mode) throws Exception {
        try (var servers = new Servers(1, "--max-lease=10s")) {
            var gateway = servers.gateway(mode);
            var instances = List.of(gateway.client(), servers.gateway(mode).client());
            var recipes = recipes();
            for (Recipe recipe : recipes) {
                runsOnce(recipe, instances, recipe.toString());
                gateway.ask("revoke", recipe.toString());
                runsOnce(recipe, instances, recipe.toString());
            }
            servers.nodes.get(0).restart();
            for (Everlock locks : instances) {
                locks.mutex("after the pause").acquire().close();
            }
            for (Recipe recipe : recipes) {
                runsOnce(recipe, instances, recipe.toString());
            }
        }
    }
}
