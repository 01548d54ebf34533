package everlock.internal;

import com.google.gson.JsonObject;
import java.util.Set;

/** Puts names and notes into messages, so that they can neither begin a line nor control a terminal. */
public final class Quotes {
    private static final Set<Byte> INVISIBLE = Set.of(Character.CONTROL, Character.FORMAT, Character.LINE_SEPARATOR,
            Character.PARAGRAPH_SEPARATOR);

    private Quotes() {
    }

    /** The text as a string of JSON. */
    public static String around(String text) {
        return '"' + escape(text.replace("\\", "\\\\").replace("\"", "\\\"")) + '"';
    }

    /** The first name of a request. */
    public static String key(JsonObject request) {
        return around(Json.text(request, "key"));
    }

    /** Replaces only the invisible characters, so it keeps a text that is escaped already. */
    public static String escape(Object text) {
        var escaped = new StringBuilder();
        text.toString().codePoints().forEach(point -> {
            if (point == '\n') {
                escaped.append("\\n");
            } else if (INVISIBLE.contains((byte) Character.getType(point))) {
                Character.toString(point).chars().forEach(unit -> escaped.append(String.format("\\u%04x", unit)));
            } else {
                escaped.appendCodePoint(point);
            }
        });
        return escaped.toString();
    }
}
