package everlock;

import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.ProxySelector;
import java.net.URI;
import java.util.List;

/** Names the forward proxy that the JVM has chosen for a request, since the JDK's errors don't. */
final class ForwardProxy {
    private ForwardProxy() {}

    /** A sentence for the end of an error. It is empty if requests for this URL go to no forward proxy. */
    static String hint(URI url) {
        List<Proxy> chosen;
        try {
            ProxySelector selector = ProxySelector.getDefault();
            chosen = selector == null ? List.of() : selector.select(url);
        } catch (RuntimeException e) {
            // The application's selector must not keep a request from ending.
            return "";
        }
        // The JDK's HTTP client looks only at the first one, and ignores SOCKS.
        if (chosen == null || chosen.isEmpty() || chosen.get(0).type() != Proxy.Type.HTTP
                || !(chosen.get(0).address() instanceof InetSocketAddress address)) {
            return "";
        }
        return ". The request went to the forward proxy " + address.getHostString() + ":" + address.getPort()
                + ": to connect without it, add " + url.getHost() + " to the system property http.nonProxyHosts";
    }
}
