package everlock.internal.names;

import everlock.internal.Arguments;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/**
 * Refuses the prefixes that come from a mistake in a file of settings. To correct one in silence would give this client
 * other locks than those that run already. testing/scenarios/prefixes.json has the cases for all clients.
 */
public final class PrefixRules {
    private static final String SPACE = "[\\p{IsWhite_Space}\\uFEFF]";
    private static final Pattern BLANK = Pattern.compile(SPACE + "*");
    private static final Pattern COMMENT = Pattern.compile("(\\A|" + SPACE + ")#");
    private static final Pattern PADDED = Pattern.compile("\\A" + SPACE + "|" + SPACE + "\\z");
    private static final Pattern QUOTED = Pattern.compile("(?s)([\"']).*\\1");
    private static final Pattern INVISIBLE = Pattern.compile("[\\p{C}\\p{Z}&&[^ ]]");

    private PrefixRules() {
    }

    /** Java's idea of a blank text differs from that of the other clients. Where it does, the prefix is refused. */
    public static String check(String prefix) {
        if (prefix.isBlank()) {
            Arguments.require(BLANK.matcher(prefix).matches(), "the prefix " + quote(prefix) + " has only control "
                    + "characters and white space. To keep the locks that it has had so far, set an empty prefix. "
                    + "To choose another prefix instead, first stop all clients that have it, and wait until their "
                    + "leases have ended");
            return prefix;
        }
        refuse(COMMENT.matcher(prefix).find(), prefix, "has a comment");
        refuse(PADDED.matcher(prefix).find(), prefix, "begins or ends with white space");
        refuse(QUOTED.matcher(prefix).matches(), prefix, "is in quotes");
        return prefix;
    }

    /**
     * For a client whose application gives no prefix. To follow the variable would split locks that are in use.
     *
     * @param setting how the application gives a prefix, with %s for its quoted text
     */
    public static void requireNoVariable(String setting) {
        String variable = System.getenv("EVERLOCK_PREFIX");
        if (variable != null && !BLANK.matcher(variable).matches()) {
            throw new IllegalArgumentException("EVERLOCK_PREFIX is set, but this client does not follow it, so it "
                    + "would share no lock with clients that do. To keep its locks, " + setting.formatted(quote(""))
                    + ". To share theirs, first stop all clients that run like this one, wait until their leases have "
                    + "ended, and then " + setting.formatted(quote(variable)));
        }
    }

    private static void refuse(boolean isWrong, String prefix, String cause) {
        Arguments.require(!isWrong, "the prefix " + quote(prefix) + " " + cause + ". To keep the locks that it has had "
                + "so far, set an empty prefix and write " + quote(prefix + ":") + " at the start of each name. To "
                + "correct it instead, first stop all clients that have it, and wait until their leases have ended");
    }

    /** As a literal of Java. */
    private static String quote(String text) {
        return text.codePoints().mapToObj(Character::toString).map(PrefixRules::escape)
                .collect(Collectors.joining("", "\"", "\""));
    }

    private static String escape(String character) {
        int known = "\"\\\r\n\t".indexOf(character);
        if (known >= 0) {
            return "\\" + "\"\\rnt".charAt(known);
        }
        return INVISIBLE.matcher(character).matches()
                ? character.chars().mapToObj("\\u%04x"::formatted).collect(Collectors.joining()) : character;
    }
}
