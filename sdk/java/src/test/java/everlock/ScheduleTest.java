package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.hold.Schedule;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.OptionalLong;
import java.util.function.Function;
import org.junit.jupiter.api.Test;

/** The cases for renewals and time limits that all clients share. The README of testing/scenarios describes them. */
class ScheduleTest {
    @Test
    void renewalsAreDueAsInTheTable() throws IOException {
        check("renewals", "next", row -> {
            long lease = time(row, "lease");
            long left = time(row, "left");
            long took = time(row, "took");
            long within = row.has("within") ? time(row, "within") : Long.MAX_VALUE;
            return OptionalLong.of(switch (Json.text(row, "after")) {
                case "success" -> Schedule.afterSuccess(lease, left, took, within);
                case "success at the limit" -> Schedule.atLimit(lease, took, within);
                case "failure" -> Schedule.afterFailure(left, took, within);
                case "silence" -> Schedule.inSilence(left, within, false);
                case "awaited silence" -> Schedule.inSilence(left, within, true);
                default -> throw new AssertionError(row);
            });
        });
    }

    @Test
    void aTimeLimitCutsLeasesAsInTheTable() throws IOException {
        check("leases", "asks", row -> {
            long left = time(row, "left");
            long untilLimit = time(row, "untilLimit");
            return Schedule.isTooNear(left, untilLimit) ? OptionalLong.empty()
                    : OptionalLong.of(Schedule.cutLease(time(row, "lease"), left, untilLimit, time(row, "reserve")));
        });
    }

    @Test
    void aLostLockIsReleasedAsInTheTable() throws IOException {
        check("releases", "after",
                row -> Schedule.releaseAfter(time(row, "lease"), time(row, "left"), time(row, "untilLimit")));
    }

    private static void check(String list, String field, Function<JsonObject, OptionalLong> result) throws IOException {
        JsonArray rows = Json.parse(Files.readString(Path.of("../../testing/scenarios/renewals.json")))
                .getAsJsonArray(list);
        assertFalse(rows.isEmpty());
        for (var element : rows) {
            JsonObject row = element.getAsJsonObject();
            var expected = row.get(field).isJsonNull() ? OptionalLong.empty() : OptionalLong.of(time(row, field));
            assertEquals(expected, result.apply(row), row.toString());
        }
    }

    private static long time(JsonObject row, String field) {
        return row.get(field).getAsLong();
    }
}
