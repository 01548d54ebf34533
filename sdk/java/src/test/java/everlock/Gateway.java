package everlock;

import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.stream.Collectors;

/** The way of some clients to the nodes, which a test may break: a proxy, or a {@link Cable} to each node. */
final class Gateway {
    private final Servers servers;
    private final Mode mode;
    private final List<Cable> cables = new ArrayList<>();
    private final Queue<Everlock> directClients = new ConcurrentLinkedQueue<>();
    private final String url;
    /** A direct gateway starts it only for {@link #ask}. */
    private Servers.Server proxy;

    /** The query goes into the URL of each node. */
    Gateway(Servers servers, Mode mode, List<Servers.Server> nodes, String query) throws Exception {
        this.servers = servers;
        this.mode = mode;
        if (mode == Mode.PROXY) {
            proxy = servers.proxyOf(nodes.stream().map(it -> "--node=redis://" + it.address() + query).toList());
            url = proxy.url();
            return;
        }
        for (var node : nodes) {
            cables.add(new Cable(servers.new Server(), node));
        }
        url = cables.stream().map(cable -> "redis://" + cable.address() + query).collect(Collectors.joining(","));
    }

    /** The URL of the proxy, or those of the nodes with commas between them. */
    String url() {
        return url;
    }

    Everlock.Builder builder() {
        return Clients.builder(url);
    }

    Everlock client() {
        Everlock client = builder().build();
        if (mode == Mode.DIRECT) {
            directClients.add(client);
        }
        return client;
    }

    /** A client that tries the other proxy first. A direct client has no such choice, and uses only this gateway. */
    Everlock clientAfter(Gateway first) {
        return mode == Mode.PROXY ? Everlock.builder().urls(first.url, url).build() : client();
    }

    /** The source of an expression for {@link #builder}. Its JVM needs {@link Mode#javaOptions}. */
    String builderSource() {
        return "Everlock.builder().urls(\"" + url + "\")" + (mode == Mode.PROXY ? ""
                : ".nodeTimeout(java.time.Duration.ofSeconds(" + Clients.NODE_TIMEOUT_SECONDS + "))");
    }

    /** The properties for Spring Boot, each as name=value. */
    List<String> properties() {
        return mode == Mode.PROXY ? List.of("everlock.urls=" + url) : List.of("everlock.urls=" + url,
                "everlock.node-timeout=" + Clients.NODE_TIMEOUT_SECONDS + "s",
                "everlock.native-library=" + Clients.library());
    }

    /** The same as arguments of an application. */
    List<String> arguments() {
        return properties().stream().map(property -> "--" + property).toList();
    }

    /** Begins an outage for the clients of this gateway. The nodes go on. */
    void kill() throws InterruptedException {
        if (mode == Mode.PROXY) {
            proxy.kill();
        }
        cables.forEach(Cable::cut);
    }

    /** Ends all connections, and accepts new ones. */
    void restart() throws Exception {
        if (mode == Mode.PROXY) {
            proxy.restart();
        }
        for (Cable cable : cables) {
            cable.cut();
            cable.connect();
        }
    }

    /** Sends a request of an operator. It takes a proxy in both modes, so that also sees each direct lock. */
    JsonObject ask(String operation, String key) throws Exception {
        return operator().ask(operation, key);
    }

    /** The proxy of {@link #ask}. */
    synchronized Servers.Server operator() throws Exception {
        proxy = proxy == null ? servers.proxy() : proxy;
        return proxy;
    }

    /** An open direct client keeps trying to connect, on the native thread that all tests share. */
    void close() {
        cables.forEach(Cable::cut);
        for (Everlock client; (client = directClients.poll()) != null;) {
            Thread.ofPlatform().daemon().start(client::close);
        }
    }
}
