package everlock.internal.direct;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.http.Reply;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;

/**
 * One call of the native library. If it gets a lock that the library renews, it also stands for that lock.
 *
 * <p>The port's collector completes its futures, so nothing that depends on them may block or run a hook.
 */
public final class Call {
    /** The cause of a loss that the library's guard has not reported. */
    public static final String ABANDONED = "abandoned";

    final Port port;
    final int number;
    final boolean isLock;
    private final CompletableFuture<Result> result = new CompletableFuture<>();
    private final CompletableFuture<String> end;
    /** Null unless the caller wants to know that the call takes long. */
    volatile Runnable ifSlow;
    /** Only the collector uses it. */
    int ticks;

    /** The value is the body of the HTTP API, or for a lock an array. Its times count from {@code collectedAt}. */
    public record Result(boolean isSuccess, JsonElement value, Moment collectedAt) {
        static Result failure(String code, String message) {
            var body = new JsonObject();
            body.addProperty("code", code);
            body.addProperty("message", message);
            return new Result(false, body, null);
        }

        /** The reply that a proxy would have sent. */
        public Reply reply() {
            JsonObject body = value instanceof JsonObject object ? object : new JsonObject();
            if (isSuccess) {
                return new Reply(200, body, null, 0, collectedAt.plus(Json.number(body, "validity")), collectedAt);
            }
            String code = Json.text(body, "code");
            return new Reply(code.equals("unavailable") ? 503 : 400, body,
                    Json.text(body, "message") + " (" + code + ")", Json.number(body, "retryAfter"), null, null);
        }
    }

    Call(Port port, int number, boolean isLock) {
        this.port = port;
        this.number = number;
        this.isLock = isLock;
        this.end = isLock ? new CompletableFuture<>() : null;
    }

    /** It never fails, and a cancelled call has one, too. */
    public CompletableFuture<Result> result() {
        return result;
    }

    /** Waits for the result, also in a thread that is interrupted. */
    public Result join() {
        try {
            port.collector.beginWait(this);
            return result.join();
        } finally {
            port.collector.endWait();
        }
    }

    /** Waits for the result. After an interruption, the call goes on. */
    public Result get() throws InterruptedException {
        try {
            port.collector.beginWait(this);
            return result.get();
        } catch (ExecutionException e) {
            throw new IllegalStateException("the result of a call never fails", e);
        } finally {
            port.collector.endWait();
        }
    }

    /** For a lock: the cause of its loss, or null if it was released before. */
    public CompletableFuture<String> end() {
        return end;
    }

    /** Runs the action on another thread if the call has no result after about a second. */
    public void ifSlow(Runnable action) {
        ifSlow = action;
    }

    /** Ends the wait of this call, which may have succeeded all the same. */
    public void cancel() {
        if (!result.isDone()) {
            port.cancel(this);
        }
    }

    /** For a lock: the rest of its validity in milliseconds. It is 0 only after its end. */
    public long remaining() {
        long micros = port.remainingMicros(this);
        return micros <= 0 ? 0 : Math.max(micros / 1_000, 1);
    }

    /** Begins a call of this lock. */
    public Call change(String operation, String body) {
        return port.begin(operation, number, body);
    }

    /** Begins the last call of this lock, which frees its number. */
    public Call finish(String operation, String body) {
        Call last = change(operation, body);
        port.forget(this);
        return last;
    }
}
