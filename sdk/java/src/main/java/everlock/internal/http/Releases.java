package everlock.internal.http;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Future;

/**
 * Repeats releases for some seconds, and for longer if they shorten a minimum hold or end a run. Times are in
 * milliseconds.
 */
public final class Releases {
    public static final long WITHIN = 7_000;
    public static final long TIMEOUT = 3_000;
    private static final long PAUSE = 20;
    /** A proxy has noticed a disconnect after this time. */
    private static final long DISCONNECT_NOTICED = 2_500;

    private final Transport transport;
    private final Backlog backlog;
    /** The end of each undo's second release, with the timer of the third. */
    private final Map<CompletableFuture<Reply>, Future<?>> undos = new ConcurrentHashMap<>();

    public Releases(Transport transport) {
        this.transport = transport;
        this.backlog = new Backlog(transport);
    }

    /**
     * Tries each proxy, and goes on for the given time. Returns the reason if the lock was gone, or else null.
     *
     * @param rest how long the lock stays without this release
     * @param mustArrive whether it would shorten a minimum hold, or record an outcome
     */
    public String release(JsonObject fields, long within, long rest, boolean mustArrive) {
        Reply reply = send(fields, within);
        if (!reply.isSuccess() && !reply.isGone()) {
            failed(fields, reply, rest, mustArrive && reply.isTransient());
        } else if (Json.flag(reply.body(), "minHoldLost")) {
            Warnings.log(fields, "the minimum hold is lost with the data of the nodes, so the job can run again");
        }
        return reply.isGone() ? reply.failure() : null;
    }

    /** Sends the requests of a release, and returns its outcome. */
    public Reply send(JsonObject fields, long within) {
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
        // After a repetition, the first request may have released it.
        return reply.isGone() && tries > 1 ? Reply.RELEASED : reply;
    }

    private void failed(JsonObject fields, Reply reply, long rest, boolean isRepeated) {
        Warnings.log(fields, "the release has failed" + (isRepeated ? ", and is repeated in the background" : "")
                + ". If the nodes have the lock, it ends within " + (rest + 999) / 1_000 + " s: " + reply.failure());
        if (isRepeated) {
            backlog.add(fields, rest);
        }
    }

    /** Sends a release in the background, and repeats it through an outage for this time. */
    public void releaseLost(JsonObject fields, long within) {
        transport.postAsync("release", fields, TIMEOUT).thenAccept(reply -> {
            if (reply.isTransient()) {
                backlog.add(fields, within);
            }
        });
    }

    /** Releases what an acquire may have taken. It does so three times, since releases may overtake the acquire. */
    public void undo(JsonObject request) {
        JsonObject fields = Json.held(request, 0);
        undo(fields, Moment.now(), planLast(fields, Json.longestMinimum(request)));
    }

    /** The same if the caller sends the first release. */
    public void undoLater(JsonObject fields, long minHold) {
        CompletableFuture<Reply> done = planLast(fields, minHold);
        Moment began = Moment.now();
        Threads.after(DISCONNECT_NOTICED, () -> undo(fields, began, done));
    }

    /** Returns the future to complete after the second release. */
    private CompletableFuture<Reply> planLast(JsonObject fields, long minHold) {
        var done = new CompletableFuture<Reply>();
        CompletableFuture<Reply> reported = done.whenComplete((second, none) -> {
            if (second.isTransient() && minHold > 0) {
                failed(fields, second, minHold, true);
            }
        });
        Runnable last = () -> transport.postAsync("release", fields, TIMEOUT).thenAcceptBoth(done, (third, second) -> {
            undos.remove(reported);
            if (third.isTransient() && !second.isTransient() && minHold > 0) {
                failed(fields, third, minHold, true);
            }
        });
        undos.put(reported, Threads.after(Transport.RESPONSE_TIMEOUT, last));
        return done;
    }

    private void undo(JsonObject fields, Moment began, CompletableFuture<Reply> done) {
        boolean isLateEnough = began.elapsed() >= DISCONNECT_NOTICED;
        transport.postAsync("release", fields, TIMEOUT).thenAccept(reply -> {
            if (isLateEnough && (!reply.isTransient() || began.elapsed() > WITHIN)) {
                done.complete(reply);
            } else {
                Threads.after(reply.isTransient() ? 500 : DISCONNECT_NOTICED, () -> undo(fields, began, done));
            }
        });
    }

    public void awaitUndos() {
        Map.copyOf(undos).forEach((done, last) -> {
            last.cancel(false);
            done.join();
            undos.remove(done);
        });
        backlog.clear();
    }
}
