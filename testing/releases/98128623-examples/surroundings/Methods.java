package examples;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.*;
import io.opentelemetry.api.common.AttributeKey;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.StatusCode;
import io.opentelemetry.api.trace.Tracer;
import io.opentelemetry.sdk.testing.exporter.InMemorySpanExporter;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import io.opentelemetry.sdk.trace.export.SimpleSpanProcessor;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.Scanner;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.LongConsumer;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Calls the examples that need no Spring. The arguments are the URLs of a proxy and of a server for Redisson. */
class Methods {
    // block java/4
    // block java/5
    // block java/6
    // block java/7
    // block java/9
    // block java/11
    // block java/12
    // block java/10
    // block java/8
    // block java/21
    // block java/22
    // block java/23
    // block recipes/14

    ThreadLock lockOf(Everlock locks, long order) {
        // block switching/3
        return lock;
    }

    public static void main(String[] urls) throws Exception {
        var examples = new Methods();
        Everlock locks = Everlock.builder().urls(urls[0]).build();
        examples.theReportNeedsItsLock();
        examples.busy();
        examples.onAProxy(locks);
        examples.withSpans(urls[0]);
        examples.besideRedisson(locks, urls[1]);
    }

    static void assertHeld(Everlock locks, String name) {
        assertTrue(assertDoesNotThrow(() -> locks.mutex(name).tryAcquire()).isEmpty(), name + " is not held");
    }

    void onAProxy(Everlock locks) throws Exception {
        importAll(locks, List.of("a.csv", "b.csv"), file -> assertHeld(locks, "import"));

        var owner = new StringBuilder();
        enqueueExport(locks, (id, token) -> owner.append(id));
        runExport(locks, owner.toString(), () -> assertHeld(locks, "export"));
        assertFalse(locks.status("export").isLocked());

        var states = new StringBuilder(describe(locks));
        nightly(locks, () -> states.append(", ").append(assertDoesNotThrow(() -> describe(locks))));
        assertTrue((states + ", " + describe(locks)).matches("free, running on [^,]+, done"), states.toString());

        assertTrue(ship(locks, 7, token -> assertEquals(token, lockOf(locks, 7).token())));
        assertEquals("read", read(locks, () -> {
            assertHeld(locks, "catalog");
            return "read";
        }));
        bill(locks);

        assertThrows(InterruptedException.class, () -> work(locks, () -> {
            assertHeld(locks, "worker");
            throw new InterruptedException();
        }));
        assertThrows(InterruptedException.class, () -> lead(locks, token -> {
            assertHeld(locks, "leader");
            Thread.currentThread().interrupt();
        }));
    }

    void withSpans(String url) throws Exception {
        var exporter = InMemorySpanExporter.create();
        Tracer tracer = SdkTracerProvider.builder().addSpanProcessor(SimpleSpanProcessor.create(exporter)).build().get("a");
        Everlock locks = Everlock.builder().urls(url).onEvent(traceLocks(tracer)).build();
        try (Held held = locks.mutex("traced").acquire()) {
            assertHeld(locks, "traced");
        }
        var spans = exporter.getFinishedSpanItems().stream()
                .map(span -> span.getName() + ": " + span.getAttributes().get(AttributeKey.stringKey("lock.outcome")));
        assertEquals(List.of("lock wait: acquired", "lock wait: refused", "lock hold: released"), spans.toList());
    }

    void besideRedisson(Everlock locks, String url) {
        var config = new Config();
        config.useSingleServer().setAddress(url).setTimeout(30_000).setConnectionMinimumIdleSize(1);
        RedissonClient redisson = Redisson.create(config);
        try {
            underBoth(redisson, locks, "both", () -> {
                assertTrue(redisson.getLock("both").isLocked());
                assertHeld(locks, "both");
            });
        } finally {
            redisson.shutdown();
        }
    }
}
