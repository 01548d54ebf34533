package everlock;

import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Named;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** The servers for all tests of a class. Each mode has nodes of its own, so both may use the same names at once. */
final class SharedServers implements BeforeAllCallback, AfterAllCallback {
    private final int count;
    private final String[] options;
    private final Map<Mode, Servers> servers = new EnumMap<>(Mode.class);
    private final Map<Mode, Gateway> gateways = new EnumMap<>(Mode.class);

    /** Takes the arguments of {@link Servers}. */
    SharedServers(int count, String... options) {
        this.count = count;
        this.options = options;
    }

    @Override
    public void beforeAll(ExtensionContext context) throws Exception {
        for (Mode mode : Mode.values()) {
            servers.put(mode, new Servers(count, options));
            gateways.put(mode, servers.get(mode).gateway(mode));
        }
    }

    @Override
    public void afterAll(ExtensionContext context) {
        servers.values().forEach(Servers::close);
    }

    Servers servers(Mode mode) {
        return servers.get(mode);
    }

    Gateway gateway(Mode mode) {
        return gateways.get(mode);
    }

    /** A new client for each mode, and the double. */
    List<Named<Everlock>> clients() {
        return List.of(Named.of("proxy", gateway(Mode.PROXY).client()),
                Named.of("direct", gateway(Mode.DIRECT).client()), Named.of("double", new FakeEverlock().client()));
    }
}
