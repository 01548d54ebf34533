package everlock.internal.direct;

import com.google.gson.JsonArray;
import everlock.RedisCredentials;
import everlock.internal.Threads;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/**
 * One port of the native library, with its connections: it numbers the calls, and gives them their results.
 *
 * <p>Invariants:
 * <ul>
 * <li>Each call, each lock and each job is a user of the port, which ends only without users, or after a failure.
 * <li>Each call gets a result, and each lock an end, also after a failure.
 * </ul>
 */
final class Port {
    /** The number of users after the end. Later attempts to enter can't bring it back to 0. */
    private static final int ENDED = Integer.MIN_VALUE / 2;
    private static final Call.Result FAILED = Call.Result.failure("panic",
            "everlock's native library has failed: see the standard error output");

    final long id;
    final Collector collector;
    /** The calls without a result, and the locks. */
    private final Map<Integer, Call> calls = new ConcurrentHashMap<>();
    private final AtomicInteger numbers = new AtomicInteger();
    private final AtomicInteger users = new AtomicInteger();

    Port(String options, Link link) {
        id = Library.open(options);
        collector = new Collector(this, link);
    }

    /** Adds a user, unless the port has ended. */
    boolean enter() {
        return users.getAndUpdate(count -> count < 0 ? count : count + 1) >= 0;
    }

    void leave() {
        users.decrementAndGet();
    }

    /** Begins a call of the client, or for a lock other than 0 of that lock. It fails if the port has ended. */
    Call begin(String operation, int lock, String body) {
        Call call;
        do {
            call = new Call(this, numbers.incrementAndGet() & Integer.MAX_VALUE, operation.equals("lock"));
        } while (call.number == 0 || calls.putIfAbsent(call.number, call) != null);
        users.incrementAndGet();
        if (Library.order(id, call.number, lock, operation, body) < 0) {
            end(call.number, FAILED);
        }
        return call;
    }

    void cancel(Call call) {
        Library.order(id, call.number, 0, "cancel", "");
    }

    long remainingMicros(Call lock) {
        return lock.end().isDone() ? 0 : Library.remainingMicros(id, lock.number);
    }

    /** Frees the number of a call or a lock. Further calls do nothing. */
    void forget(Call call) {
        if (calls.remove(call.number, call)) {
            leave();
        }
        if (call.isLock) {
            call.end().complete(null);
        }
    }

    void end(int number, Call.Result result) {
        Call call = calls.get(number);
        if (call != null) {
            if (!call.isLock || !result.isSuccess()) {
                forget(call);
            }
            call.result().complete(result);
        }
    }

    /** A lock that is revoked keeps others out until its release, so it keeps the port. */
    void lose(int number, String cause) {
        Call lock = calls.get(number);
        // A lock that is lost before its call has a result gets a failure.
        if (lock != null && lock.isLock && lock.result().isDone()) {
            lock.end().complete(cause);
            if (!cause.equals("revoked")) {
                forget(lock);
            }
        }
    }

    /** Calls the application's provider, and gives the library its answer. */
    void answer(int question, String server, RedisCredentials.Provider provider) {
        var answer = new JsonArray();
        String problem = null;
        RedisCredentials credentials = null;
        try {
            credentials = provider.forServer(server);
            problem = credentials == null ? "it has returned null" : null;
        } catch (Throwable e) {
            problem = "it has thrown " + e.getClass().getName() + ", whose text may have a secret: log that there";
        }
        answer.add(credentials == null ? null : credentials.user());
        answer.add(credentials == null ? "" : credentials.password());
        answer.add(problem);
        Library.order(id, question, 0, "answer", answer.toString());
    }

    /** Tells the calls that have now had no result for so many ticks. */
    void tick(int slowAfter) {
        List<Runnable> actions = calls.values().stream().filter(it -> !it.result().isDone() && ++it.ticks == slowAfter)
                .map(it -> it.ifSlow).filter(Objects::nonNull).toList();
        if (!actions.isEmpty()) {
            Threads.forAction(() -> actions.forEach(Runnable::run)).start();
        }
    }

    /** It changes with each call. */
    int lastNumber() {
        return numbers.get();
    }

    boolean hasEnded() {
        return users.get() < 0;
    }

    /** Returns whether it has ended the port. */
    boolean endIfUnused() {
        boolean isUnused = users.compareAndSet(0, ENDED);
        if (isUnused) {
            Library.close(id);
        }
        return isUnused;
    }

    /** Ends the port with all that it has, since its events are no longer handed out. */
    void fail() {
        users.set(ENDED);
        Library.close(id);
        for (Call call : calls.values()) {
            lose(call.number, Call.ABANDONED);
            end(call.number, FAILED);
        }
    }
}
