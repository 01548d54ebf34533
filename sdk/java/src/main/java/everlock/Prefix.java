package everlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;
import java.util.stream.Collectors;

/** The text before each name of a client. It is empty, or ends with a colon. */
record Prefix(String text) {
    static final Prefix NONE = new Prefix("");

    /** Null means that the application has not chosen. Following the variable would split locks that are in use. */
    static Prefix of(String setting) {
        String variable = System.getenv("EVERLOCK_PREFIX");
        if (setting == null && variable != null && !variable.isBlank()) {
            System.getLogger("everlock").log(System.Logger.Level.WARNING, "this client ignores EVERLOCK_PREFIX, so it "
                    + "shares no lock with clients that follow it. Give the builder a prefix, or an empty one to keep "
                    + "your locks. A new prefix changes all locks: stop the clients without it first");
        }
        return setting == null || setting.isBlank() ? NONE : new Prefix(setting + ":");
    }

    /** Checks a name, and returns its key. */
    String key(String argument, String name) {
        return text + Arguments.text(argument, name, 1, Lock.MAX_NAME_BYTES - text.getBytes(UTF_8).length);
    }

    String name(String key) {
        return key.substring(text.length());
    }

    Map<String, Long> byName(Map<String, Long> byKey) {
        return byKey.keySet().stream()
                .collect(Collectors.toUnmodifiableMap(this::name, byKey::get));
    }
}
