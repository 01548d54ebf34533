package everlock;

import com.google.gson.JsonObject;
import com.google.gson.JsonPrimitive;

/** Writes to the logger {@code everlock}. */
final class Warnings {
    private Warnings() {
    }

    /** Names the lock of these fields, and its note. The rest of the uuid is a secret. */
    static void log(JsonObject fields, String message) {
        String[] uuid = Json.text(fields, "uuid").split("#", 2);
        String note = uuid.length > 1 ? " of " + new JsonPrimitive(uuid[1]) : "";
        System.getLogger("everlock").log(System.Logger.Level.WARNING, fields.get("key") + note + ": " + message);
    }
}
