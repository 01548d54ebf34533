package everlock;

import static everlock.Servers.together;

import java.lang.management.ManagementFactory;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Only {@code scripts/check --bench} runs this. */
@Execution(ExecutionMode.SAME_THREAD)
class Benchmark {
    @Test
    void holdAThousand() throws Exception {
        try (var servers = new Servers(3)) {
            Everlock locks = servers.proxy().client();
            var threads = ManagementFactory.getThreadMXBean();
            threads.resetPeakThreadCount();
            int before = threads.getThreadCount();
            var all = new ArrayList<Held>();
            for (int i = 0; i < 1_000; i++) {
                all.add(locks.mutex("name" + i).acquire());
            }
            Thread.sleep(30_000);
            all.forEach(Held::close);
            System.out.printf("1,000 locks held, with %d more threads%n", threads.getPeakThreadCount() - before);
        }
    }

    /** The bare requests parse no response. Both take turns of half a second. */
    @Test
    void againstBareHttp() throws Exception {
        try (var servers = new Servers(3)) {
            var proxy = servers.proxy();
            Everlock locks = proxy.client();
            Cycle ours = name -> locks.mutex(name).acquire().close();
            Cycle bare = name -> {
                String body = "{\"key\":\"" + name + "\",\"uuid\":\"" + UUID.randomUUID() + "\"}";
                proxy.post("acquire", body);
                proxy.post("release", body);
            };
            // The compiler needs this long.
            ratios(20, 4, ours, bare);
            for (int threads : List.of(1, 16)) {
                double[] ratios = ratios(9, threads, ours, bare);
                System.out.printf("%d threads: %.2f (%.2f to %.2f)%n", threads, ratios[4], ratios[0], ratios[8]);
            }
        }
    }

    private static double[] ratios(int rounds, int threads, Cycle ours, Cycle bare) throws Exception {
        var ratios = new double[rounds];
        for (int i = 0; i < rounds; i++) {
            ratios[i] = rate(threads, ours) / rate(threads, bare);
        }
        Arrays.sort(ratios);
        return ratios;
    }

    private static double rate(int threads, Cycle cycle) throws Exception {
        var count = new AtomicLong();
        Moment began = Moment.now();
        together(threads, () -> {
            for (; began.elapsed() < 500; count.incrementAndGet()) {
                cycle.run(Thread.currentThread().getName());
            }
            return null;
        });
        return count.doubleValue() / began.elapsed();
    }

    private interface Cycle {
        void run(String name) throws Exception;
    }
}
