package everlock;

import java.io.Closeable;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.BindException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.ArrayList;
import java.util.List;

/** Passes TCP connections on to a node. A test cuts it to give one client an outage that the node does not have. */
final class Cable {
    private final Servers.Server end;
    private final Servers.Server node;
    private final List<Socket> sockets = new ArrayList<>();
    private ServerSocket listener;
    private Thread acceptor;

    /** The end is an address on which nothing listens. */
    Cable(Servers.Server end, Servers.Server node) throws Exception {
        this.end = end;
        this.node = node;
        connect();
    }

    String address() {
        return end.address();
    }

    synchronized void connect() throws Exception {
        // A process that another test is starting has a copy of the previous listener for a moment.
        Servers.eventually("the address is free", this::listen);
    }

    private boolean listen() throws IOException {
        var own = new ServerSocket();
        own.setReuseAddress(true);
        try {
            own.bind(new InetSocketAddress(end.host, end.port), 1_024);
        } catch (BindException e) {
            own.close();
            return false;
        }
        listener = own;
        acceptor = Thread.ofPlatform().name("cable").daemon().start(() -> accept(own));
        return true;
    }

    /** Ends all connections, and refuses new ones. */
    synchronized void cut() {
        close(listener);
        try {
            // The address is free only when no thread accepts on it.
            acceptor.join();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
        sockets.forEach(Cable::close);
        sockets.clear();
    }

    private void accept(ServerSocket own) {
        while (!own.isClosed()) {
            try {
                pass(own.accept());
            } catch (IOException e) {
                // The cable is cut, or the node is down.
                continue;
            }
        }
    }

    private void pass(Socket client) throws IOException {
        try {
            var server = new Socket(node.host, node.port);
            sockets.addAll(List.of(client, server));
            Thread.ofPlatform().name("cable").daemon().start(() -> copy(client, server));
            Thread.ofPlatform().name("cable").daemon().start(() -> copy(server, client));
        } catch (IOException e) {
            client.close();
            throw e;
        }
    }

    private static void copy(Socket from, Socket to) {
        try (from; to) {
            to.setTcpNoDelay(true);
            from.getInputStream().transferTo(to.getOutputStream());
        } catch (IOException e) {
            // One side has gone, and the other one learns of it from its closed socket.
            return;
        }
    }

    private static void close(Closeable socket) {
        try {
            socket.close();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
