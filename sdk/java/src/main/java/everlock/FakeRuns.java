package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.hold.RunEnd;
import java.util.HashMap;
import java.util.Map;

/** The last run of each job of a {@link FakeService}, whose monitor guards it. Times are in milliseconds. */
final class FakeRuns {
    /** The real time at which the double's time was 0. */
    private final long origin = System.currentTimeMillis();
    private final Map<String, Run> last = new HashMap<>();

    /**
     * @param fields those of the HTTP API that don't depend on the time of the question
     * @param repeatsUntil the end of the half period that the first run has begun
     */
    private record Run(String uuid, JsonObject fields, long repeatsUntil) {
        boolean isGoing() {
            return Json.text(fields, "outcome").equals("running");
        }
    }

    /** Whether a request may repeat the last run, if that fails. */
    boolean mayRepeat(JsonObject request, long now) {
        Run run = repeatedBy(request, now);
        return run != null && Json.number(run.fields, "retry") < Json.number(request, "retries");
    }

    /** Whether all runs that a request allows in a period have begun. */
    boolean isUsedUp(JsonObject request, long now) {
        return repeatedBy(request, now) != null && !mayRepeat(request, now);
    }

    /** Whether a request waits for the end of a run. */
    boolean standsBy(JsonObject request, long now) {
        return mayRepeat(request, now) && repeatedBy(request, now).isGoing();
    }

    /** Records a grant, and returns the minimum hold that its period gives it. */
    long begin(JsonObject request, long now) {
        if (!request.has("period")) {
            return 0;
        }
        Run repeated = repeatedBy(request, now);
        long half = Json.number(request, "period") / 2;
        var fields = new JsonObject();
        fields.addProperty("outcome", "running");
        fields.addProperty("note", Json.note(request));
        fields.add("period", request.get("period"));
        fields.addProperty("retry", repeated == null ? 0 : Json.number(repeated.fields, "retry") + 1);
        fields.addProperty("startedAt", origin + now);
        Run earlier = last.put(Json.text(request, "key"),
                new Run(Json.text(request, "uuid"), fields, repeated == null ? now + half : repeated.repeatsUntil));
        if (earlier != null && earlier.fields.has("succeededAt")) {
            fields.add("succeededAt", earlier.fields.get("succeededAt"));
        }
        return Json.number(request, "retries") == 0 ? half : 0;
    }

    /** Records the first outcome of a request's run, and returns the minimum hold that this gives its lock. */
    long end(JsonObject request, RunEnd end, long now) {
        Run run = last.get(Json.text(request, "key"));
        if (run == null || !run.uuid.equals(Json.text(request, "uuid")) || !run.isGoing()) {
            return 0;
        }
        end.addTo(run.fields, request);
        run.fields.addProperty("endedAt", origin + now);
        if (!end.outcome().equals("succeeded")) {
            return 0;
        }
        run.fields.addProperty("succeededAt", origin + now);
        return Json.number(request, "period") / 2;
    }

    /** Adds the last run of a name to its status. */
    void describe(String name, JsonObject status, long now) {
        Run run = last.get(name);
        if (run != null) {
            JsonObject fields = run.fields.deepCopy();
            long period = Json.number(fields, "period");
            long age = origin + now - Json.number(fields, "startedAt");
            fields.addProperty("overdue", !run.isGoing() && period > 0 && age > period * 3 / 2);
            if (fields.has("succeededAt")) {
                fields.addProperty("sinceSuccess", origin + now - Json.number(fields, "succeededAt"));
            }
            status.add("lastRun", fields);
        }
    }

    private Run repeatedBy(JsonObject request, long now) {
        Run run = last.get(Json.text(request, "key"));
        return run != null && Json.number(request, "retries") > 0 && now < run.repeatsUntil ? run : null;
    }
}
