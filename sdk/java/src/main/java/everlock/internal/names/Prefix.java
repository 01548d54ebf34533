package everlock.internal.names;

import static java.nio.charset.StandardCharsets.UTF_8;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import java.util.Map;
import java.util.stream.Collectors;

/** The text before each name of a client. It is empty, or ends with a colon. */
public record Prefix(String text) {
    public static final Prefix NONE = new Prefix("");

    /** Null means that the application has not chosen. */
    public static Prefix of(String setting) {
        if (setting == null) {
            PrefixRules.requireNoVariable("give its builder prefix(%s)");
        }
        return setting == null || setting.isBlank() ? NONE : new Prefix(setting + ":");
    }

    /** Checks a name, and returns its key. */
    public String key(String argument, String name) {
        return text + Arguments.text(argument, name, 1, Limits.MAX_NAME_BYTES - text.getBytes(UTF_8).length);
    }

    public String name(String key) {
        return key.substring(text.length());
    }

    public Map<String, Long> byName(Map<String, Long> byKey) {
        return byKey.keySet().stream()
                .collect(Collectors.toUnmodifiableMap(this::name, byKey::get));
    }
}
