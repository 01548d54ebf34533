package everlock;

import static java.lang.System.Logger.Level.WARNING;
import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonObject;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;

/** Repeats releases for some seconds. After that, a lock ends with its lease. Times are in milliseconds. */
final class Releases {
    static final long WITHIN = 7_000;
    private static final long TIMEOUT = 3_000;
    private static final long PAUSE = 20;
    /** A proxy has noticed a disconnect after this time. */
    private static final long DISCONNECT_NOTICED = 2_500;

    private final Transport transport;
    /** The end of each undo's second release, with the timer of the third. */
    private final Map<CompletableFuture<Void>, Future<?>> undos = new ConcurrentHashMap<>();

    Releases(Transport transport) {
        this.transport = transport;
    }

    /** Tries each proxy, and goes on for the given time. Returns the reason if the lock was gone, or else null. */
    String release(JsonObject fields, long within) {
        // The JDK's client sends nothing while this flag is set.
        boolean interrupted = Thread.interrupted();
        Moment began = Moment.now();
        Reply reply = Reply.unknown(0, "interrupted");
        int tries = 0;
        while (reply.isTransient() && began.elapsed() < WITHIN
                && (tries < transport.proxies() || began.elapsed() < within)) {
            try {
                MILLISECONDS.sleep(PAUSE * tries++);
                reply = transport.post("release", fields, TIMEOUT);
            } catch (InterruptedException e) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
        if (!reply.isSuccess() && !reply.isGone()) {
            System.getLogger("everlock").log(WARNING, "a lock stays until its lease ends: {0}", reply.failure());
        }
        // After a repetition, the first request may have released it.
        return reply.isGone() && tries == 1 ? reply.failure() : null;
    }

    /** Releases what an acquire may have taken. It does so three times, since releases may overtake the acquire. */
    void undo(JsonObject request) {
        var done = new CompletableFuture<Void>();
        JsonObject fields = Json.held(request, 0);
        undos.put(done, Threads.after(Transport.RESPONSE_TIMEOUT,
                () -> transport.postAsync("release", fields, TIMEOUT).runAfterBoth(done, () -> undos.remove(done))));
        undo(fields, Moment.now(), done);
    }

    private void undo(JsonObject fields, Moment began, CompletableFuture<Void> done) {
        boolean isLateEnough = began.elapsed() >= DISCONNECT_NOTICED;
        transport.postAsync("release", fields, TIMEOUT).thenAccept(reply -> {
            if (isLateEnough && (!reply.isTransient() || began.elapsed() > WITHIN)) {
                done.complete(null);
            } else {
                Threads.after(reply.isTransient() ? 500 : DISCONNECT_NOTICED, () -> undo(fields, began, done));
            }
        });
    }

    void awaitUndos() {
        Map.copyOf(undos).forEach((done, last) -> {
            last.cancel(false);
            done.join();
            undos.remove(done);
        });
    }
}
