package everlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.URI;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;

/** Passes requests on to a proxy, and replaces a text in its responses. */
final class Relay implements AutoCloseable {
    /** The bodies of all acquires so far. */
    final List<String> acquires = new CopyOnWriteArrayList<>();
    private final HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", 0), 0);

    Relay(String url, String from, String to) throws IOException {
        server.createContext("/", exchange -> {
            String body = new String(exchange.getRequestBody().readAllBytes(), UTF_8);
            if (exchange.getRequestURI().getPath().endsWith("acquire")) {
                acquires.add(body);
            }
            var request = HttpRequest.newBuilder(URI.create(url + exchange.getRequestURI()))
                    .header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(body));
            var response = Servers.HTTP.sendAsync(request.build(), HttpResponse.BodyHandlers.ofString()).join();
            try (exchange) {
                exchange.sendResponseHeaders(response.statusCode(), 0);
                exchange.getResponseBody().write(response.body().replace(from, to).getBytes(UTF_8));
            }
        });
        server.start();
    }

    Everlock client() {
        return Everlock.builder().urls("http://127.0.0.1:" + server.getAddress().getPort()).build();
    }

    @Override
    public void close() {
        server.stop(0);
    }
}
