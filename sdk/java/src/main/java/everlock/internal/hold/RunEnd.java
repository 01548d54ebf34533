package everlock.internal.hold;

import com.google.gson.JsonObject;

/**
 * How the run of a job has ended, in the words of the HTTP API.
 *
 * @param reason null unless the run was stopped
 */
public record RunEnd(String outcome, String reason) {
    /** The caller has not told the result. */
    public static final RunEnd UNKNOWN = new RunEnd("ended", null);
    public static final RunEnd LOST = new RunEnd("stopped", "lost");
    public static final RunEnd REVOKED = new RunEnd("stopped", "revoked");
    public static final RunEnd HELD_TOO_LONG = new RunEnd("stopped", "held_too_long");

    /** Adds it to the fields of a release, if the acquire was that of a job. */
    public void addTo(JsonObject fields, JsonObject acquire) {
        if (!acquire.has("period")) {
            return;
        }
        fields.add("period", acquire.get("period"));
        fields.addProperty("outcome", outcome);
        if (acquire.has("retries")) {
            fields.add("retries", acquire.get("retries"));
        }
        if (reason != null) {
            fields.addProperty("reason", reason);
        }
    }
}
