package everlock.internal.http;

import everlock.internal.Moment;
import everlock.internal.Threads;
import java.io.UncheckedIOException;
import java.net.http.HttpClient;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import javax.net.ssl.SSLContext;

/**
 * Decides when a client has a {@link Pool}. Times are in milliseconds.
 *
 * <p>An open client always has one. A closed client has one only while locks or requests need it, and for a moment
 * afterwards. A pool ends only when it has no request. This class calls no lock, so a lock may call it at any time.
 */
final class Connections {
    /** A proxy that is only slow must not get new connections for each lock. */
    private static final long REPLACE_EVERY = 10_000;
    /** A closed client that is still in use must not get a new pool for each request. */
    private static final long LINGER = 2_000;

    private final HttpClient.Builder settings;
    private final Set<Object> locks = new HashSet<>();
    /** Null while a closed client needs none. */
    private Pool current;
    private Moment replacedAt = Moment.now().plus(-REPLACE_EVERY);
    private Future<?> lingering = CompletableFuture.completedFuture(null);
    private boolean isClosed;

    Connections(SSLContext sslContext) {
        var builder = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).executor(Threads.HTTP);
        settings = sslContext == null ? builder : builder.sslContext(sslContext);
        current = new Pool(settings);
    }

    /**
     * Returns the pool for one request, which must call {@link #giveBack} in the end.
     *
     * @throws UncheckedIOException if a new pool is needed, and no file descriptor is left
     */
    synchronized Pool borrow() {
        if (current == null) {
            current = new Pool(settings);
        }
        current.addRequests(1);
        return current;
    }

    synchronized void giveBack(Pool pool) {
        pool.addRequests(-1);
        if (pool == current) {
            linger();
        } else {
            retire(pool);
        }
    }

    /** Keeps the pool between the renewals of this lock. */
    synchronized void keepFor(Object lock) {
        locks.add(lock);
    }

    /** Further calls for the same lock do nothing. */
    synchronized void forget(Object lock) {
        if (locks.remove(lock)) {
            linger();
        }
    }

    /** Leaves the idle connections, which only a new pool does. Requests that are under way go on. */
    void replace() {
        try {
            replaceIfDue();
        } catch (UncheckedIOException e) {
            // No file descriptor is left. The caller's renewals must go on.
            System.getLogger("everlock").log(System.Logger.Level.WARNING, "no new connection can be opened", e);
        }
    }

    synchronized void close() {
        isClosed = true;
        endIfUnused();
    }

    private synchronized void replaceIfDue() {
        if (current != null && replacedAt.elapsed() >= REPLACE_EVERY) {
            replacedAt = Moment.now();
            Pool replaced = current;
            current = new Pool(settings);
            retire(replaced);
            linger();
        }
    }

    /** The delay lets the JDK close the connection of a request that has just been cancelled. */
    private static void retire(Pool replaced) {
        if (replaced.isIdle()) {
            Threads.after(LINGER, replaced::end);
        }
    }

    private void linger() {
        if (isUnused()) {
            lingering.cancel(false);
            lingering = Threads.after(LINGER, this::endIfUnused);
        }
    }

    private synchronized void endIfUnused() {
        if (isUnused()) {
            lingering.cancel(false);
            current.end();
            current = null;
        }
    }

    private boolean isUnused() {
        return isClosed && locks.isEmpty() && current != null && current.isIdle();
    }
}
