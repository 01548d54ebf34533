package everlock.internal.direct;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonParser;
import everlock.internal.Moment;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.ref.WeakReference;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * The daemon thread that hands out the events of one port, until that ends.
 *
 * <p>It runs no code of the application, not even a logger. If it blocked, the library would take the JVM for hung, and
 * stop its renewals.
 */
final class Collector implements Runnable {
    private static final int TICK_MILLIS = 500;
    /** A call is slow after one to one and a half seconds. */
    private static final int SLOW_TICKS = 3;
    /** A closed client that is still in use must not get new connections for each call. */
    private static final int LINGER_TICKS = 4;
    /** A helper notices no interruption, and gains little if the server is further away. */
    private static final int HELP_MILLIS = 2;

    private final Port port;
    private final AtomicInteger waiters = new AtomicInteger();
    /** It is weak, so that an unreachable client ends, also if its provider of credentials refers to it. */
    private final WeakReference<Link> link;
    private MemorySegment buffer = Arena.ofAuto().allocate(1 << 14);
    private int lastNumber;
    private int quietTicks;

    Collector(Port port, Link link) {
        this.port = port;
        this.link = new WeakReference<>(link);
    }

    @Override
    public void run() {
        try {
            long tickedAt = System.nanoTime();
            for (long state; (state = Library.await(port.id, TICK_MILLIS, false)) >= 0;) {
                if (state > 0 && !collect()) {
                    return;
                }
                if (System.nanoTime() - tickedAt >= TICK_MILLIS * 1_000_000L) {
                    tickedAt = System.nanoTime();
                    tick();
                }
            }
        } finally {
            port.fail();
        }
    }

    /**
     * Precedes each wait for a result, and {@link #endWait} must follow. A platform thread that waits alone collects
     * for a moment itself, which saves the passage from the collector to that thread.
     */
    void beginWait(Call call) {
        if (waiters.incrementAndGet() == 1 && !Thread.currentThread().isVirtual()) {
            help(call);
        }
    }

    void endWait() {
        waiters.decrementAndGet();
    }

    private void help(Call call) {
        try {
            long began = System.nanoTime();
            while (!call.result().isDone() && System.nanoTime() - began < HELP_MILLIS * 1_000_000L) {
                if (Library.await(port.id, HELP_MILLIS, true) != 0 && !collect()) {
                    return;
                }
            }
        } catch (RuntimeException | Error e) {
            // Some events may be lost.
            port.fail();
            throw e;
        }
    }

    /** Returns false if the port has ended. */
    private synchronized boolean collect() {
        // The library computes each validity later than this.
        Moment now = Moment.now();
        long length = Library.collect(port.id, buffer);
        if (length > buffer.byteSize()) {
            buffer = Arena.ofAuto().allocate(2 * length);
            length = Library.collect(port.id, buffer);
        }
        if (length < 0) {
            return false;
        }
        for (JsonElement event : JsonParser.parseString(Library.text(buffer, length)).getAsJsonArray()) {
            handOut(event.getAsJsonArray(), now);
        }
        return true;
    }

    private void handOut(JsonArray event, Moment now) {
        int number = event.get(1).getAsInt();
        JsonElement value = event.get(2);
        switch (event.get(0).getAsString()) {
            case "done" -> port.end(number, new Call.Result(true, value, now));
            case "failed" -> port.end(number, new Call.Result(false, value, now));
            case "lost" -> port.lose(number, value.isJsonNull() ? Call.ABANDONED : value.getAsString());
            case "warning" -> Warnings.logLater(value.getAsJsonArray().get(0).getAsString());
            default -> {
                int question = value.getAsJsonArray().get(0).getAsInt();
                String server = value.getAsJsonArray().get(1).getAsString();
                if (link.get() instanceof Link asked) {
                    Threads.forAction(() -> port.answer(question, server, asked.credentials())).start();
                }
            }
        }
    }

    private void tick() {
        port.tick(SLOW_TICKS);
        quietTicks = port.lastNumber() == lastNumber ? quietTicks + 1 : 0;
        lastNumber = port.lastNumber();
        Link user = link.get();
        if (quietTicks >= LINGER_TICKS && (user == null || user.isClosed())) {
            port.endIfUnused();
        }
    }
}
