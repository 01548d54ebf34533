package everlock.internal.http;

import static java.nio.charset.StandardCharsets.UTF_8;

import everlock.internal.Threads;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Flow;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/** Reads the body of a response, with limits on its size and time. The timeout of a request covers only the headers. */
final class Body implements HttpResponse.BodySubscriber<String> {
    private static final int MAX_BYTES = 1 << 20;

    private final ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    private final CompletableFuture<String> result = new CompletableFuture<>();
    private final Consumer<String> reader;
    private final long timeoutMillis;
    private Flow.Subscription subscription;

    Body(long timeoutMillis, Consumer<String> reader) {
        this.timeoutMillis = timeoutMillis;
        this.reader = reader;
    }

    @Override
    public void onSubscribe(Flow.Subscription source) {
        subscription = source;
        Future<?> timer = Threads.after(timeoutMillis, () -> abort("the body did not arrive in time"));
        result.whenComplete((text, error) -> timer.cancel(false));
        source.request(Long.MAX_VALUE);
    }

    @Override
    public void onNext(List<ByteBuffer> buffers) {
        for (ByteBuffer buffer : buffers) {
            var part = new byte[buffer.remaining()];
            buffer.get(part);
            bytes.writeBytes(part);
        }
        if (bytes.size() > MAX_BYTES) {
            abort("the body is too large");
        }
    }

    @Override
    public void onComplete() {
        String text = bytes.toString(UTF_8);
        reader.accept(text);
        result.complete(text);
    }

    @Override
    public void onError(Throwable error) {
        result.completeExceptionally(error);
    }

    @Override
    public CompletionStage<String> getBody() {
        return result;
    }

    private void abort(String why) {
        if (result.completeExceptionally(new IOException(why))) {
            subscription.cancel();
        }
    }
}
