package everlock.internal.direct;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;
import everlock.RedisCredentials;
import everlock.internal.Arguments;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The settings of a client with Redis URLs. The library checks them. No error shows a URL: it may have a password. */
public final class Settings {
    public static final String LIBRARY_PROPERTY = "everlock.native-library";

    private static final Pattern OF_REDIS = Pattern.compile("(?i)\\s*(?:(?:redis|valkey|memory)[a-z+-]*://|unix:)");
    /** Other commas belong to a password, or to the hosts of one URL. */
    private static final Pattern BETWEEN_URLS = Pattern.compile("(?i)(?<![,\\s])[,\\s]++(?=[a-z+]+://)");
    private static final String MEMORY = "memory://";
    /** These name other locks, so the library refuses settings that contradict them. */
    private static final List<String> VARIABLES =
            List.of("EVERLOCK_API_KEY", "EVERMIND_API_KEY", "EVERLOCK_GLOBAL_PREFIX");

    /** The fields of {@code Options} in {@code sdk/binding/src/calls/client.rs} that the application has set. */
    private final JsonObject options = new JsonObject();
    private RedisCredentials.Provider credentials;
    private Path library;

    public static boolean isRedisUrl(String url) {
        return url != null && OF_REDIS.matcher(url).lookingAt();
    }

    /** One text may have several URLs. */
    public static Stream<String> split(String urls) {
        return BETWEEN_URLS.splitAsStream(urls.strip());
    }

    /** Null removes the option, as in the following methods. */
    public void set(String option, Object value) {
        switch (value) {
            case null -> options.remove(option);
            case Number number -> options.addProperty(option, number);
            // The library reads a file again later.
            case Path path -> options.addProperty(option, path.toAbsolutePath().toString());
            default -> options.addProperty(option, value.toString());
        }
    }

    public void setCredentials(RedisCredentials.Provider provider) {
        credentials = provider;
    }

    public void setLibrary(Path file) {
        library = file;
    }

    /** A proxy has its own settings for Redis, so these would have no effect. */
    public void requireNone() {
        String option = options.keySet().stream().findFirst().orElse(credentials == null ? null : "credentials");
        Arguments.require(option == null, String.valueOf(option).replaceAll("Ms$", "").replaceAll("certFile|keyFile",
                "clientCertificate") + " is only for a Redis URL, but urls has a proxy: give the setting to the proxy");
    }

    /** Loads the library, and lets it check the settings. */
    public Link link(List<String> urls, String apiKey) {
        boolean isInMemory = urls.stream().anyMatch(url -> url.regionMatches(true, 0, MEMORY, 0, MEMORY.length()));
        Arguments.require(!isInMemory || urls.equals(List.of(MEMORY)),
                "for locks in memory, the URL must be exactly " + MEMORY + ", without a host or another URL");
        Arguments.require(credentials == null || !options.has("passwordFile"),
                "credentials and passwordFile both give the password: remove one of the two");
        Arguments.require(apiKey.isEmpty() || isInMemory || namesIdentity(urls), "an API key is set, but has no effect "
                + "without a proxy, so this client would share no lock with those that send the key. To share theirs, "
                + "set identity to the identity of the key. For the locks of a proxy without API keys, set it to "
                + "anonymous");
        String property = System.getProperty(LIBRARY_PROPERTY, "");
        Library.load(library != null || property.isBlank() ? library : Path.of(property));

        JsonObject all = options.deepCopy();
        var variables = new JsonObject();
        VARIABLES.stream().filter(name -> System.getenv(name) != null)
                .forEach(name -> variables.addProperty(name, System.getenv(name)));
        all.add("variables", variables);
        all.addProperty("hasBuilder", true);
        if (isInMemory) {
            return Link.inMemory(all);
        }
        var list = new JsonArray();
        urls.forEach(list::add);
        all.add("urls", list);
        all.addProperty("hasCredentials", credentials != null);
        return Link.toRedis(all, credentials);
    }

    /** Keys without a global prefix have no identity. */
    private boolean namesIdentity(List<String> urls) {
        return options.has("identity") || new JsonPrimitive("").equals(options.get("globalPrefix"))
                || urls.stream().anyMatch(url -> url.contains("?identity=") || url.contains("&identity="));
    }
}
