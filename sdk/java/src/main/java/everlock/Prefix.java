package everlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;
import java.util.stream.Collectors;

/** The text before each name of a client. It is empty, or ends with a colon. */
record Prefix(String text) {
    static final Prefix NONE = new Prefix("");

    /** Null means that the application has not chosen. */
    static Prefix of(String setting) {
        if (setting == null) {
            PrefixRules.requireNoVariable("give its builder prefix(%s)");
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
