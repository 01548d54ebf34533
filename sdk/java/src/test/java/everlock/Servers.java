package everlock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Moment;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.stream.Stream;

/** Real Redis servers and proxies for one test. */
final class Servers implements AutoCloseable {
    /** Only a failing test waits this long. */
    static final Duration PATIENCE = Duration.ofMinutes(1);
    static final String PROGRAM = Clients.PROGRAM;
    static final String JAVA = System.getProperty("java.home") + "/bin/java";
    static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    final List<Server> nodes = new ArrayList<>();
    private final List<String> flags = new ArrayList<>();
    private final List<Gateway> gateways = new CopyOnWriteArrayList<>();
    private final List<Process> processes = new CopyOnWriteArrayList<>();

    Servers(int count, String... options) throws Exception {
        Runtime.getRuntime().addShutdownHook(new Thread(this::close));
        for (int i = 0; i < count; i++) {
            nodes.add(redis());
            flags.add("--node=redis://" + nodes.get(i).address());
        }
        if (count > 0) {
            run(PROGRAM, "cluster", "init", "--new", "--wait=1m", flags, List.of(options));
        }
    }

    Server redis(String... options) throws Exception {
        var server = new Server();
        return server.start("redis-server", "--bind", server.host, "--port", server.port, "--save", "",
                "--dir", Files.createTempDirectory(Path.of("target"), "redis"), List.of(options),
                "--proc-title-template", "{title} everlock-test-" + System.getenv("TESTKIT_RUN"));
    }

    Server proxy(String... options) throws Exception {
        return proxyOf(flags, options);
    }

    /** A proxy with these flags for its nodes. */
    Server proxyOf(List<String> nodeFlags, String... options) throws Exception {
        var server = new Server();
        return server.start(PROGRAM, "serve", "--node-timeout=" + Clients.NODE_TIMEOUT_SECONDS + "s",
                "--listen", server.address(), nodeFlags, List.of(options));
    }

    Gateway gateway(Mode mode) throws Exception {
        return gateway(mode, nodes, "");
    }

    /** A gateway to these nodes, each of whose URLs gets the query. */
    Gateway gateway(Mode mode, List<Server> own, String query) throws Exception {
        var gateway = new Gateway(this, mode, own, query);
        gateways.add(gateway);
        return gateway;
    }

    /** An H2 server from this class path. */
    Server database(String classPath) throws Exception {
        var server = new Server();
        return server.start(java().subList(0, 3), classPath, "-Dh2.bindAddress=" + server.host, "org.h2.tools.Server",
                "-tcp", "-tcpPort", server.port, "-ifNotExists");
    }

    /** A PostgreSQL server with the user postgres, and its data in this folder. It refuses to run as root. */
    Server postgres(Path folder) throws Exception {
        List<String> launcher = List.of();
        if (run("id", "-u").equals("0")) {
            run("chown", "65534", folder);
            launcher = List.of("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups");
        }
        String initdb = run("sh", "-c", "command -v initdb || ls /usr/lib/postgresql/*/bin/initdb | tail -1");
        Path programs = Path.of(initdb).toRealPath().getParent();
        run(launcher, initdb, "-D", folder, "-U", "postgres", "--auth=trust", "--no-sync", "--no-locale");
        var server = new Server();
        server.start(launcher, programs.resolve("postgres"), "-D", folder, "-h", server.host,
                "-p", server.port, "-k", "", "-F");
        eventually("PostgreSQL is ready", () ->
                command(programs.resolve("pg_isready"), "-h", server.host, "-p", server.port).start().waitFor() == 0);
        return server;
    }

    Process spawn(ProcessBuilder builder) throws IOException {
        Process process = builder.start();
        processes.add(process);
        return process;
    }

    /** Each word may be a list of words. */
    static ProcessBuilder command(Object... words) {
        Stream<?> all = Stream.of(words).flatMap(it -> it instanceof List<?> list ? list.stream() : Stream.of(it));
        return new ProcessBuilder(all.map(String::valueOf).toList()).redirectError(ProcessBuilder.Redirect.DISCARD);
    }

    static List<String> java() {
        return List.of(JAVA, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"));
    }

    static String run(Object... words) throws Exception {
        Process process = command(words).start();
        String output = new String(process.getInputStream().readAllBytes(), UTF_8).strip();
        assertEquals(0, process.waitFor(), Arrays.toString(words));
        return output;
    }

    static void eventually(String what, Callable<Boolean> holds) throws Exception {
        for (Moment began = Moment.now(); !holds.call(); Thread.sleep(50)) {
            assertTrue(began.elapsed() < PATIENCE.toMillis(), what);
        }
    }

    static <T> Future<T> inThread(Callable<T> work) {
        var task = new FutureTask<>(work);
        new Thread(task).start();
        return task;
    }

    static void together(int threads, Callable<Object> work) throws Exception {
        for (var result : Stream.generate(() -> inThread(work)).limit(threads).toList()) {
            result.get();
        }
    }

    @Override
    public void close() {
        processes.forEach(Process::destroyForcibly);
        gateways.forEach(Gateway::close);
    }

    /** It has a loopback address of its own, so no other program takes its port during a restart. */
    final class Server {
        final String host = "127.%d.%d.1".formatted(new Random().nextInt(1, 250), new Random().nextInt(250));
        final int port;
        private Object[] words;
        private Process process;

        Server() throws IOException {
            try (var probe = new Socket()) {
                probe.setReuseAddress(true);
                probe.bind(new InetSocketAddress(host, 0));
                port = probe.getLocalPort();
            }
        }

        private Server start(Object... command) throws Exception {
            words = command;
            process = spawn(command(words).redirectOutput(ProcessBuilder.Redirect.DISCARD));
            eventually("the server listens", () -> {
                try (var socket = new Socket(host, port)) {
                    return socket.isConnected();
                } catch (IOException e) {
                    return false;
                }
            });
            return this;
        }

        void kill() throws InterruptedException {
            process.destroyForcibly().waitFor();
        }

        /** Lets it clean up. */
        void stop() throws InterruptedException {
            process.destroy();
            process.waitFor();
        }

        void restart() throws Exception {
            kill();
            start(words);
        }

        void restartWith(String... options) throws Exception {
            kill();
            start(command(words).command(), List.of(options));
        }

        String address() {
            return host + ":" + port;
        }

        String url() {
            return "http://" + address();
        }

        Everlock client() {
            return Everlock.builder().urls(url()).build();
        }

        String redis(String... command) throws Exception {
            return run("redis-cli", "-h", host, "-p", port, List.of(command));
        }

        String post(String operation, String body) throws Exception {
            var request = HttpRequest.newBuilder(URI.create(url() + "/lock/" + operation))
                    .header("Content-Type", "application/json").POST(HttpRequest.BodyPublishers.ofString(body));
            var response = HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
            assertEquals(200, response.statusCode(), response.body());
            return response.body();
        }

        JsonObject ask(String operation, String key) throws Exception {
            return Json.parse(post(operation, "{\"key\":\"" + key + "\"}"));
        }
    }
}
