package everlock.internal.http;

import com.google.gson.JsonObject;
import everlock.internal.Moment;
import everlock.internal.Threads;
import java.util.ArrayDeque;
import java.util.Queue;

/** Repeats releases through an outage, one at a time. No uuid is used twice, so a late one ends no other lock. */
public final class Backlog {
    private static final long PAUSE_MILLIS = 1_000;
    /** The first releases of an outage are the ones whose acquires may have arrived. */
    private static final int CAPACITY = 10_000;

    private final Transport transport;
    private final Queue<Release> releases = new ArrayDeque<>();
    private boolean isRunning;

    private record Release(JsonObject fields, Moment end) {
    }

    public Backlog(Transport transport) {
        this.transport = transport;
    }

    public synchronized void add(JsonObject fields, long withinMillis) {
        if (releases.size() < CAPACITY) {
            releases.add(new Release(fields, Moment.now().plus(withinMillis)));
        }
        if (!isRunning) {
            isRunning = true;
            Threads.after(PAUSE_MILLIS, this::send);
        }
    }

    public synchronized void clear() {
        releases.clear();
    }

    private synchronized void send() {
        Release first = releases.peek();
        isRunning = first != null;
        if (isRunning) {
            transport.postAsync("release", first.fields, Releases.TIMEOUT).thenAccept(reply -> sent(first, reply));
        }
    }

    private synchronized void sent(Release release, Reply reply) {
        // The generated equals of a record would leave the class loader in a cache of the JDK.
        if (releases.peek() == release) {
            releases.remove();
            if (reply.isTransient() && release.end.left() > 0) {
                releases.add(release);
            }
        }
        Threads.after(reply.isTransient() ? PAUSE_MILLIS : 0, this::send);
    }
}
