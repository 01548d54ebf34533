package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;

class ForwardProxyTest {
    @Test
    void aForwardProxyThatIsDownIsNamedAndCanBeAvoided() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            var down = servers.new Server();
            List<String> forward = List.of("-Dhttp.proxyHost=" + down.host, "-Dhttp.proxyPort=" + down.port);
            // Only with an empty list do loopback addresses use the forward proxy.
            String said = lockOnce(forward, "-Dhttp.nonProxyHosts=", proxy.url());
            assertTrue(said.contains("the forward proxy " + down.address()), said);
            var advice = Pattern.compile("add (\\S+) to the system property (\\S+)").matcher(said);
            assertTrue(advice.find(), said);
            String exception = "-D" + advice.group(2) + "=" + advice.group(1);
            assertEquals("locked", lockOnce(forward, exception, proxy.url()));

            proxy.kill();
            said = lockOnce(forward, exception, proxy.url());
            assertTrue(said.contains("does not answer"), said);
            assertFalse(said.contains("forward"), said);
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
