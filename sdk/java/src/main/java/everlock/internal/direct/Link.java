package everlock.internal.direct;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.gson.JsonObject;
import everlock.RedisCredentials;
import everlock.internal.Json;
import everlock.internal.Threads;
import everlock.internal.Warnings;
import everlock.internal.http.Reply;
import everlock.internal.http.Transport;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.TimeoutException;

/**
 * A client's way to the native library.
 *
 * <p>An open client always has a {@link Port}, so that it watches its servers, and begins a pause as early as it can.
 * One that is closed or unreachable keeps its port only while calls or locks need that.
 */
public final class Link implements Transport {
    private static final Reply LATE = Reply.unknown(0, "no response in time");
    /** The links of {@code memory://} by the start of their keys, so that such clients share their locks. */
    private static final Map<List<String>, Link> IN_MEMORY = new ConcurrentHashMap<>();

    private final JsonObject options;
    private final RedisCredentials.Provider credentials;
    private final Map<Object, Port> jobs = new ConcurrentHashMap<>();
    private volatile Port port;
    private volatile Thread collector;
    /** The first call, until it has a result. */
    private volatile Call connecting;
    private volatile boolean hasConnected;
    private volatile boolean isClosed;

    private Link(JsonObject options, RedisCredentials.Provider credentials) {
        this.options = options;
        this.credentials = credentials;
        open(null);
    }

    static Link inMemory(JsonObject options) {
        String globalPrefix = options.has("globalPrefix") ? Json.text(options, "globalPrefix") : "Evermind";
        String identity = options.has("identity") ? Json.text(options, "identity") : "anonymous";
        List<String> scope = globalPrefix.isEmpty() ? List.of() : List.of(globalPrefix, identity);
        return IN_MEMORY.computeIfAbsent(scope, _ -> new Link(options, null));
    }

    /** It connects in the background. */
    static Link toRedis(JsonObject options, RedisCredentials.Provider credentials) {
        var link = new Link(options, credentials);
        link.connecting = link.begin("connect", "");
        link.connecting.result().thenAccept(link::connected);
        return link;
    }

    /** Begins a call of the client. {@code Calls::begin} in {@code sdk/binding} lists the operations. */
    public Call begin(String operation, String body) {
        Port entered = enter();
        try {
            return entered.begin(operation, 0, body);
        } finally {
            entered.leave();
        }
    }

    @Override
    public Reply post(String operation, JsonObject fields, long timeout) throws InterruptedException {
        Call call = begin(operation, fields.toString());
        try {
            return call.result().get(timeout, MILLISECONDS).reply();
        } catch (TimeoutException | ExecutionException e) {
            return LATE;
        } finally {
            call.cancel();
        }
    }

    @Override
    public CompletableFuture<Reply> postAsync(String operation, JsonObject fields, long timeout) {
        Call call = begin(operation, fields.toString());
        CompletableFuture<Reply> reply = call.result().thenApplyAsync(Call.Result::reply, Threads.HTTP);
        Future<?> timer = Threads.after(timeout, () -> reply.complete(LATE));
        reply.whenComplete((_, _) -> {
            timer.cancel(false);
            call.cancel();
        });
        return reply;
    }

    @Override
    public void keepFor(Object lock) {
        jobs.put(lock, enter());
    }

    @Override
    public void forget(Object lock) {
        Port kept = jobs.remove(lock);
        if (kept != null) {
            kept.leave();
        }
    }

    /** Waits some seconds for the releases that run in the background. */
    public void settle() {
        if (!port.hasEnded()) {
            begin("settle", "").result().join();
        }
    }

    /** Locks in memory would end with their port, so such a link stays open. */
    @Override
    public void close() {
        isClosed = options.has("urls");
        if (connecting instanceof Call first) {
            first.cancel();
            first.result().join();
        }
        Thread last = collector;
        if (isClosed && port.endIfUnused()) {
            try {
                // A container warns of each thread that is left when its application has stopped.
                last.join(RESPONSE_TIMEOUT);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
    }

    boolean isClosed() {
        return isClosed;
    }

    RedisCredentials.Provider credentials() {
        return credentials;
    }

    private Port enter() {
        Port present = port;
        while (!present.enter()) {
            present = open(present);
        }
        return present;
    }

    /** Replaces a port that has ended, unless another thread has done so. */
    private synchronized Port open(Port ended) {
        if (port == ended) {
            options.addProperty("hasStarted", hasConnected);
            var opened = new Port(options.toString(), this);
            Thread thread = Threads.named("collector").newThread(opened.collector);
            try {
                thread.start();
            } catch (OutOfMemoryError e) {
                opened.fail();
                throw e;
            }
            collector = thread;
            port = opened;
        }
        return port;
    }

    /** An outage has the library's own warnings, and {@link #close} cancels the call. */
    private void connected(Call.Result result) {
        connecting = null;
        hasConnected = result.isSuccess();
        Reply reply = result.reply();
        if (!reply.isSuccess() && !reply.isTransient() && !isClosed) {
            Warnings.logLater("the client can't use Redis: " + reply.failure());
        }
    }
}
