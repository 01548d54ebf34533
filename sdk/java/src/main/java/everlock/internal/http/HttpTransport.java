package everlock.internal.http;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Limits;
import everlock.internal.Moment;
import everlock.internal.Threads;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** Sends single requests. If a proxy fails, later requests go to the next one. Times are in milliseconds. */
public final class HttpTransport implements Transport {
    private final List<Map<String, URI>> urls;
    private final String apiKey;
    private final Connections connections;
    private final AtomicInteger current = new AtomicInteger();

    public HttpTransport(List<String> urls, String apiKey, SSLContext sslContext) {
        this.urls = urls.stream().map(HttpTransport::routes).toList();
        this.apiKey = apiKey;
        this.connections = new Connections(sslContext);
    }

    private static Map<String, URI> routes(String url) {
        URI base = URI.create(url + "/lock/");
        return Stream.of("acquire", "extend", "release", "status")
                .collect(Collectors.toMap(name -> name, base::resolve));
    }

    @Override
    public void keepFor(Object lock) {
        connections.keepFor(lock);
    }

    @Override
    public void forget(Object lock) {
        connections.forget(lock);
    }

    @Override
    public void close() {
        connections.close();
    }

    @Override
    public int proxies() {
        return urls.size();
    }

    @Override
    public int current() {
        return current.get();
    }

    /** Moves on from a proxy, unless another request has done so. */
    void avoid(int index) {
        current.compareAndSet(index, (index + 1) % urls.size());
    }

    /** All idle connections may be silent, too. */
    @Override
    public void leave(int index) {
        avoid(index);
        connections.replace();
    }

    @Override
    public Reply post(String operation, JsonObject fields, long timeout) throws InterruptedException {
        var exchange = new Exchange(operation, fields, timeout);
        Pool pool = exchange.borrowPool();
        if (pool == null) {
            return exchange.reply.join();
        }
        try {
            pool.http().send(exchange.request, exchange);
        } catch (IOException e) {
            exchange.fail(e);
        } catch (InterruptedException e) {
            exchange.reply.cancel(false);
            throw e;
        } finally {
            connections.giveBack(pool);
        }
        return exchange.reply.join();
    }

    @Override
    public CompletableFuture<Reply> postAsync(String operation, JsonObject fields, long timeout) {
        var exchange = new Exchange(operation, fields, timeout);
        Pool pool = exchange.borrowPool();
        if (pool == null) {
            return exchange.reply;
        }
        // The JDK completes its future in the common pool, which the application may block. So the body and the timer
        // complete the reply themselves.
        Future<?> timer = Threads.after(timeout, () -> exchange.fail("no response in time"));
        var sending = pool.http().sendAsync(exchange.request, exchange);
        sending.whenComplete((response, error) -> exchange.fail(error));
        exchange.reply.whenComplete((reply, cancelled) -> {
            timer.cancel(false);
            if (cancelled != null) {
                sending.cancel(true);
            } else {
                // The JDK would wake a thread of the common pool only to complete this future.
                sending.complete(null);
            }
            connections.giveBack(pool);
        });
        return exchange.reply;
    }

    private final class Exchange implements HttpResponse.BodyHandler<String> {
        private final CompletableFuture<Reply> reply = new CompletableFuture<>();
        private final int index = current.get();
        private final Moment sent = Moment.now();
        private final String operation;
        private final String uuid;
        private final long timeout;
        private final long wait;
        private final HttpRequest request;

        Exchange(String operation, JsonObject fields, long timeout) {
            this.operation = operation;
            this.uuid = Json.text(fields, "uuid");
            this.timeout = timeout;
            this.wait = Json.number(fields, "wait");
            var builder = HttpRequest.newBuilder(urls.get(index).get(operation))
                    .timeout(Duration.ofMillis(timeout))
                    .header("Content-Type", "application/json")
                    .POST(HttpRequest.BodyPublishers.ofString(fields.toString()));
            this.request = (apiKey.isEmpty() ? builder : builder.header("Authorization", "Bearer " + apiKey)).build();
        }

        @Override
        public HttpResponse.BodySubscriber<String> apply(HttpResponse.ResponseInfo response) {
            return new Body(timeout - sent.elapsed(), text -> end(Reply.read(operation, uuid, sent, response, text)));
        }

        /** Fails the exchange and returns null if no pool can be opened. */
        Pool borrowPool() {
            try {
                return connections.borrow();
            } catch (UncheckedIOException e) {
                end(Reply.unknown(0, "no new connection can be opened: " + e.getCause()));
                return null;
            }
        }

        void fail(Object cause) {
            if (!reply.isDone()) {
                end(Reply.unknown(0, request.uri() + " does not answer: " + cause));
            }
        }

        private void end(Reply result) {
            if (result.status() == 0 && sent.elapsed() >= timeout - Limits.MIN_LEASE) {
                leave(index);
            } else if (result.isUnknown() && (result.status() == 0 || !result.isCut(sent, wait))) {
                avoid(index);
            }
            reply.complete(result);
        }
    }
}
