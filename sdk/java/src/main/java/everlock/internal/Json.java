package everlock.internal;

import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParseException;
import com.google.gson.JsonParser;
import com.google.gson.JsonPrimitive;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/** Reads fields. One that is missing or has another type counts as empty, zero or false. */
public final class Json {
    private static final List<String> NAMING = List.of("key", "uuid", "also", "permits", "shared");

    private Json() {
    }

    public static JsonObject parse(String text) {
        try {
            return JsonParser.parseString(text) instanceof JsonObject object ? object : new JsonObject();
        } catch (JsonParseException e) {
            return new JsonObject();
        }
    }

    public static JsonObject object(JsonObject of, String field) {
        return of.get(field) instanceof JsonObject object ? object : new JsonObject();
    }

    public static String text(JsonObject of, String field) {
        return of.get(field) instanceof JsonPrimitive value && value.isString() ? value.getAsString() : "";
    }

    public static long number(JsonObject of, String field) {
        return of.get(field) instanceof JsonPrimitive value && value.isNumber() ? value.getAsLong() : 0;
    }

    public static boolean flag(JsonObject of, String field) {
        return of.get(field) instanceof JsonPrimitive value && value.isBoolean() && value.getAsBoolean();
    }

    public static Stream<JsonElement> elements(JsonObject of, String field) {
        return of.get(field) instanceof JsonArray all ? StreamSupport.stream(all.spliterator(), false) : Stream.empty();
    }

    /** The note of a request. The rest of its uuid is a secret. */
    public static String note(JsonObject request) {
        String[] uuid = text(request, "uuid").split("#", 2);
        return uuid.length > 1 ? uuid[1] : text(request, "note");
    }

    public static Set<String> names(JsonObject request) {
        if (!(request.get("also") instanceof JsonArray others)) {
            return Set.of(text(request, "key"));
        }
        var names = new HashSet<>(Set.of(text(request, "key")));
        others.forEach(other -> names.add(other.getAsString()));
        return names;
    }

    /** The longest time after its grant for which a lock stays because of a minimum hold or a period. */
    public static long longestMinimum(JsonObject request) {
        return Math.max(number(request, "minHold"), number(request, "period") / 2);
    }

    /** The fields of an acquire that name its lock in an extension or a release. */
    public static JsonObject held(JsonObject request, long minHold) {
        var fields = new JsonObject();
        for (String field : NAMING) {
            if (request.has(field)) {
                fields.add(field, request.get(field));
            }
        }
        if (minHold > 0) {
            fields.addProperty("minHold", minHold);
        }
        return fields;
    }
}
