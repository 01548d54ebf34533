package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import org.junit.jupiter.api.Test;

class ForwardProxyTest {
    @Test
    void aForwardProxyThatIsDownCanBeAvoided() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            var down = servers.new Server();
            List<String> forward = List.of("-Dhttp.proxyHost=" + down.host, "-Dhttp.proxyPort=" + down.port);
            // Only with an empty list do loopback addresses use the forward proxy.
            String said = lockOnce(forward, "-Dhttp.nonProxyHosts=", proxy.url());
            assertTrue(said.contains("does not answer: java.net.ConnectException"), said);
            assertEquals("locked", lockOnce(forward, "-Dhttp.nonProxyHosts=" + proxy.host, proxy.url()));
        }
    }

    private String lockOnce(List<String> forward, String exceptions, String url) throws Exception {
        return Servers.run(Servers.java(), forward, exceptions, getClass().getName(), url);
    }

    public static void main(String[] urls) throws InterruptedException {
        try {
            Everlock.builder().urls(urls).build().mutex("job").tryAcquire().orElseThrow().close();
            System.out.println("locked");
        } catch (UnavailableException e) {
            System.out.println(e.getMessage());
        }
    }
}
