package everlock;

import static everlock.DirectKit.SECRET;
import static everlock.DirectKit.assertExclude;
import static everlock.DirectKit.assertRefused;
import static everlock.DirectKit.boot;
import static everlock.DirectKit.builder;
import static everlock.DirectKit.client;
import static everlock.DirectKit.isFree;
import static everlock.DirectKit.url;
import static everlock.Servers.PATIENCE;
import static everlock.Servers.PROGRAM;
import static everlock.Servers.eventually;
import static everlock.Servers.run;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;

/** Each kind of Redis URL, and the settings for the login and the keys, in the builder and in Spring Boot. */
class DirectUrlsTest {
    private final Servers servers = new Servers(0);
    @TempDir
    private Path folder;

    DirectUrlsTest() throws Exception {
    }

    @AfterEach
    void stop() {
        servers.close();
    }

    @Test
    void threeServersOutlastADeadOne() throws Exception {
        try (var three = new Servers(3)) {
            String[] urls = three.nodes.stream().map(node -> "redis://" + node.address()).toArray(String[]::new);
            assertExclude(client(urls), boot("urls=" + String.join(",", urls)));
            three.nodes.getFirst().kill();
            assertExclude(client(String.join(", ", urls)), boot("urls[0]=" + urls[0], "urls[1]=" + urls[1],
                    "urls[2]=" + urls[2]));
        }
    }

    @Test
    void theSentinelsNameThePrimary() throws Exception {
        var primary = servers.redis();
        var addresses = new ArrayList<String>();
        for (var place : List.of(servers.new Server(), servers.new Server())) {
            Path settings = Files.writeString(folder.resolve(place.host + ".conf"),
                    "sentinel monitor locks %s %d 2\nsentinel announce-ip %s\n"
                            .formatted(primary.host, primary.port, place.host));
            servers.spawn(Servers.command("redis-server", settings, "--sentinel", "--bind", place.host, "--port",
                    place.port, "--proc-title-template", "{title} everlock-test-" + System.getenv("TESTKIT_RUN"))
                    .redirectOutput(ProcessBuilder.Redirect.DISCARD));
            eventually("the Sentinel answers", () ->
                    Servers.command("redis-cli", "-h", place.host, "-p", place.port, "PING").start().waitFor() == 0);
            addresses.add(place.address());
        }
        String url = "redis+sentinel://" + String.join(",", addresses) + "/locks?init=test";
        assertExclude(client(url), boot("urls=" + url));
        assertFalse(primary.redis("KEYS", "*").isEmpty());
    }

    @Test
    void aRedisClusterHasLocksOnEachShard() throws Exception {
        String options = "--cluster-enabled yes " + run("../../scripts/bus-options") + " --cluster-port ";
        var shards = new ArrayList<Servers.Server>();
        int bus = 0;
        for (int i = 0; i < 2; i++) {
            int earlierBus = bus;
            bus = freePort();
            var shard = servers.redis((options + bus).split(" +"));
            shard.redis("CONFIG", "SET", "cluster-announce-ip", shard.host);
            shard.redis("CLUSTER", "ADDSLOTSRANGE", "" + 8_192 * i, "" + (8_192 * i + 8_191));
            for (var earlier : shards) {
                shard.redis("CLUSTER", "MEET", earlier.host, "" + earlier.port, "" + earlierBus);
            }
            shards.add(shard);
        }
        for (var shard : shards) {
            eventually("the shards have met", () -> shard.redis("CLUSTER", "INFO").contains("cluster_state:ok"));
        }
        String url = "redis+cluster://" + shards.getFirst().address() + "," + shards.getLast().address();
        run(PROGRAM, "cluster", "init", "--new", "--wait=1m", "--node=" + url);
        assertExclude(client("redis+cluster://" + shards.getLast().address()), boot("urls=" + url));
        try (Everlock client = client(url)) {
            for (int i = 0; i < 20; i++) {
                client.manual().acquire("spread-" + i, Duration.ofSeconds(30), PATIENCE);
            }
        }
        for (var shard : shards) {
            assertFalse(shard.redis("KEYS", "*spread-*").isEmpty());
        }
    }

    @Test
    void aUnixSocketLeadsToTheSameLocks() throws Exception {
        Path socket = folder.resolve("redis.sock");
        var server = servers.redis("--unixsocket", socket.toString());
        assertExclude(client(url(server)), client("redis+unix://" + socket + "?init=test"));
        assertExclude(client(url(server)), boot("urls=unix://" + socket + "?init=test"));
    }

    @Test
    void bothSidesShowTheirCertificates() throws Exception {
        var server = servers.redis();
        Path[] ofServer = certificate("server", server.host);
        Path[] own = certificate("client", server.host);
        int port = freePort();
        assertEquals("OK", server.redis("CONFIG", "SET", "tls-cert-file", "" + ofServer[0], "tls-key-file",
                "" + ofServer[1], "tls-ca-cert-file", "" + own[0], "tls-port", "" + port));
        String url = "rediss://" + server.host + ":" + port + "?init=test";
        assertExclude(builder(url).caFile(ofServer[0]).clientCertificate(own[0], own[1]).build(),
                boot("urls=" + url, "ca-file=" + ofServer[0], "cert-file=" + own[0], "key-file=" + own[1]));
        try (Everlock distrusting = builder(url).caFile(own[0]).clientCertificate(own[0], own[1]).build();
                Everlock unknown = builder(url).caFile(ofServer[0]).build()) {
            assertRefused(EverlockException.class, "certificate", () -> isFree(distrusting, "job"));
            assertRefused(EverlockException.class, "certificate", () -> isFree(unknown, "job"));
        }
    }

    @Test
    void theIdentityAndTheGlobalPrefixChooseTheLocksOfAnApiKey() throws Exception {
        String flag = "--api-key-secret-file=" + Files.writeString(folder.resolve("a"), "0123456789abcdef".repeat(4));
        String key = run(PROGRAM, "keys", "issue", "--identity=shop", flag);
        try (var one = new Servers(1)) {
            String url = "redis://" + one.nodes.getFirst().address();
            Everlock http = Everlock.builder().urls(one.proxy("--auth=keys", flag, "--global-prefix=App").url())
                    .apiKey(key).build();
            assertExclude(http, builder(url).identity("shop").globalPrefix("App").build());
            assertExclude(http, builder(url + "?identity=shop").globalPrefix("App").apiKey(key).build());
            assertExclude(http, boot("urls=" + url, "identity=shop", "global-prefix=App"));
            // A template may leave an item of the list empty.
            assertExclude(http, boot("urls[0]=", "urls[1]=" + url + "?identity=shop", "urls[2]=", "global-prefix=App"));
            try (http; Held _ = http.mutex("job").acquire(PATIENCE);
                    Everlock stranger = builder(url).identity("other").globalPrefix("App").build();
                    Everlock elsewhere = builder(url).identity("shop").build();
                    Everlock bare = boot("urls=" + url, "global-prefix=:none");
                    Held _ = bare.mutex("job").acquire(PATIENCE)) {
                assertTrue(isFree(stranger, "job") && isFree(elsewhere, "job"));
                assertEquals("1", one.nodes.getFirst().redis("EXISTS", "job"));
            }
        }
    }

    @Test
    void aPasswordWithCommasComesFromTheUrlOrAFile() throws Exception {
        String password = "a,,b," + SECRET;
        var server = servers.redis("--requirepass", password);
        String withPassword = url(server).replace("//", "//:" + password + "@");
        Path file = Files.writeString(folder.resolve("password"), password + "\n");
        assertExclude(client(withPassword), boot("urls=" + url(server), "password-file=" + file));
        assertExclude(builder(url(server)).passwordFile(file).build(), boot("urls=" + withPassword + ","));
    }

    @Test
    void aHolderOutlastsTheTokenOfItsProvider() throws Exception {
        var server = servers.redis();
        var token = new AtomicReference<>(SECRET + 1);
        Set<String> asked = ConcurrentHashMap.newKeySet();
        RedisCredentials.Provider provider = address -> {
            asked.add(address);
            return new RedisCredentials("app", token.get());
        };
        server.redis("ACL", "SETUSER", "app", "on", ">" + token, "~*", "&*", "+@all");
        var context = new AnnotationConfigApplicationContext();
        context.registerBean(RedisCredentials.Provider.class, () -> provider);
        for (Everlock client : List.of(builder(url(server)).credentials(provider).build(),
                boot(context, "urls=" + url(server)))) {
            try (client; Held held = client.mutex("job").acquire(PATIENCE)) {
                String next = token.get() + 1;
                server.redis("ACL", "SETUSER", "app", ">" + next);
                server.redis("ACL", "SETUSER", "app", "<" + token.getAndSet(next));
                assertFalse(server.redis("CLIENT", "KILL", "USER", "app").equals("0"));
                eventually("it has logged in again", () -> server.redis("CLIENT", "LIST").contains("user=app"));
                assertTrue(held.isValid());
            }
        }
        assertEquals(Set.of(server.address()), asked);
    }

    @Test
    void clientsInMemoryShareTheLocksOfTheirIdentity() throws Exception {
        assertExclude(client("memory://"), boot("urls=memory://"));
        assertExclude(client("memory://"),
                builder("memory://").identity("anonymous").globalPrefix("Evermind").nodeTimeout(null).build());
        try (Held _ = client("memory://").mutex("job").acquire()) {
            assertTrue(isFree(builder("memory://").identity("other").build(), "job"));
            assertTrue(isFree(builder("memory://").globalPrefix("App").build(), "job"));
        }
    }

    private static int freePort() throws Exception {
        // The servers have other loopback addresses, on which nothing else listens.
        try (var probe = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            return probe.getLocalPort();
        }
    }

    /** Returns a certificate that is its own authority, and its key. */
    private Path[] certificate(String name, String host) throws Exception {
        Path[] files = {folder.resolve(name + ".pem"), folder.resolve(name + ".key")};
        run(List.of("openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 1".split(" ")),
                "-subj", "/CN=" + name, "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:" + host,
                "-out", files[0], "-keyout", files[1]);
        return files;
    }
}
