package everlock.internal;

import static java.nio.charset.StandardCharsets.UTF_8;

import everlock.Locked;
import java.net.URI;
import java.net.URISyntaxException;
import java.time.Duration;
import java.time.format.DateTimeParseException;
import java.time.temporal.ChronoUnit;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Checks arguments. Each error names its argument, and shows no text, which may be a secret. */
public final class Arguments {
    /** No limit, in milliseconds. Sums of it don't overflow as nanoseconds. */
    public static final long FOREVER = Duration.ofDays(36_500).toMillis();
    public static final String GIVE_URL = "give the URL of Redis, such as redis://127.0.0.1:6379?init=30s, or that of "
            + "a proxy, such as http://127.0.0.1:8080";
    private static final Pattern TIME = Pattern.compile("([+-]?\\d+)(ns|us|ms|s|m|h|d|)");
    private static final Map<String, ChronoUnit> UNITS = Map.of("ns", ChronoUnit.NANOS, "us", ChronoUnit.MICROS,
            "ms", ChronoUnit.MILLIS, "", ChronoUnit.MILLIS, "s", ChronoUnit.SECONDS, "m", ChronoUnit.MINUTES,
            "h", ChronoUnit.HOURS, "d", ChronoUnit.DAYS);

    private Arguments() {
    }

    public static void require(boolean holds, String message) {
        if (!holds) {
            throw new IllegalArgumentException(message);
        }
    }

    public static long millis(String argument, Duration value, long least) {
        if (value == null || value.compareTo(Duration.ofMillis(least)) < 0) {
            throw new IllegalArgumentException(argument + " must be at least " + least + " ms, but is " + value);
        }
        return value.compareTo(Duration.ofMillis(FOREVER)) < 0 ? value.toMillis() : FOREVER;
    }

    /**
     * Reads a time as Spring Boot does, which an application with {@link Locked} need not have: "5s", "5S", "5000" for
     * milliseconds, or ISO's form "PT5S". The result is empty for any other text.
     */
    public static Optional<Duration> time(String text) {
        String time = String.valueOf(text).strip().toLowerCase(Locale.ROOT);
        Matcher parts = TIME.matcher(time);
        try {
            return Optional.of(parts.matches()
                    ? Duration.of(Long.parseLong(parts.group(1)), UNITS.get(parts.group(2))) : Duration.parse(time));
        } catch (DateTimeParseException | NumberFormatException | ArithmeticException e) {
            return Optional.empty();
        }
    }

    /** Whether a time is only a number. */
    public static boolean lacksUnit(String time) {
        Matcher parts = TIME.matcher(time.strip());
        return parts.matches() && parts.group(2).isEmpty();
    }

    /** Rounds up. The result is 0 for a time that is not positive. */
    public static long millis(long time, TimeUnit unit) {
        long nanos = unit.toNanos(time);
        return nanos <= 0 ? 0 : Math.min((nanos - 1) / 1_000_000 + 1, FOREVER);
    }

    public static String text(String argument, String value, int least, int most) {
        int bytes = value != null && UTF_8.newEncoder().canEncode(value) ? value.getBytes(UTF_8).length : -1;
        if (bytes < least || bytes > most) {
            throw new IllegalArgumentException(argument + " must be " + least + " to " + most + " bytes of UTF-8");
        }
        return value;
    }

    public static String url(String value) {
        String text = String.valueOf(value).strip().replaceAll("/+$", "");
        String message = "urls takes URLs of Redis, such as redis://127.0.0.1:6379?init=30s, or http or https URLs of "
                + "proxies, each without user, query, and _ in its host";
        try {
            URI uri = new URI(text);
            require(text.matches("(?i)https?://[^@?#,]+") && uri.getHost() != null && uri.getPort() < 65_536, message);
        } catch (URISyntaxException e) {
            throw new IllegalArgumentException(message);
        }
        return text;
    }
}
