package everlock.internal.spring;

import everlock.Locked;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Calendar;
import java.util.Collection;
import java.util.Collections;
import java.util.Date;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;

/**
 * Refuses the values that would give equal arguments of a {@link Locked} method different locks. A part of a value
 * counts only if the text shows it. Each failure is an {@link IllegalArgumentException} with the cause and the remedy.
 */
final class LockedKeyTexts {
    /** How many objects of one value are examined, the nearest ones first. */
    private static final int MAX_PARTS = 200;
    private static final String KEEP = ". To keep its present locks, build the same text in your own code, and use "
            + "that String in the key. ";
    private static final String STOP = " instead, first stop all instances that have this key, and then ";

    private LockedKeyTexts() {
    }

    /** For a parameter of this type that becomes text in each call. */
    static void checkDeclared(Class<?> type) {
        if (isGroup(type)) {
            throw group(type);
        }
        if (!type.isPrimitive() && Modifier.isFinal(type.getModifiers()) && inherits(type, "toString")) {
            throw identity(type, "toString");
        }
    }

    /** For a value that Spring has turned into this text. */
    static void checkConverted(Object given, String text) {
        Object value = given instanceof Optional<?> it ? it.orElse(null) : given;
        checkDefaultTexts(value, text);
        for (Object part : parts(value)) {
            if (isGroup(part.getClass()) && (part == value || shows(text, part))) {
                throw group(part.getClass());
            }
            if (dependsOnZone(part) && shows(text, part)) {
                throw new IllegalArgumentException("the text of a " + part.getClass().getName() + " depends on the "
                        + "time zone of the JVM, so equal values could get different locks" + KEEP + "To correct it"
                        + STOP + "use its toInstant()");
            }
        }
    }

    /** For a value that the key writes by itself, as with toString(). That asks for one lock, also for a list. */
    static void checkWritten(Object value, String text) {
        for (Object part : parts(value)) {
            if (isUnordered(part) && (part == value || shows(text, part))) {
                throw group(part.getClass());
            }
        }
        checkDefaultTexts(value, text);
    }

    /** For a value whose hash code the key uses. That of an enum differs in each process. */
    static void checkHashed(Object value) {
        if (value == null) {
            return;
        }
        if (value instanceof Enum<?> || inherits(value.getClass(), "hashCode")) {
            throw identity(value.getClass(), "hashCode");
        }
        if (value instanceof Record || value instanceof Map.Entry<?, ?> || isGroup(value.getClass())) {
            children(value).forEach(LockedKeyTexts::checkHashed);
        }
    }

    /** Refuses a text such as "Order@1b6d3586" that stems from the value or one of its parts. */
    static void checkIdentities(Object value, String text) {
        if (text.indexOf('@') < 0) {
            return;
        }
        for (Object part : parts(value)) {
            if (text.contains("@" + Integer.toHexString(System.identityHashCode(part)))) {
                throw identity(part.getClass(), "toString");
            }
        }
    }

    static IllegalArgumentException group(Class<?> type) {
        return new IllegalArgumentException("a " + type.getTypeName() + " gives one lock for its whole text, so calls "
                + "with a common element, or with another order, would run together" + KEEP + "Spring writes a list "
                + "or an array with commas alone, as in 1,2. To lock each element" + STOP
                + "use Everlock.mutex(a, b) in place of @Locked");
    }

    /** Also finds such a text if it has the object's own hash code, or stems from the target of a proxy. */
    private static void checkDefaultTexts(Object value, String text) {
        checkIdentities(value, text);
        for (Object part : text.indexOf('@') < 0 ? List.of() : parts(value)) {
            if (Stream.<Class<?>>iterate(part.getClass(), it -> it != null, Class::getSuperclass)
                    .anyMatch(it -> text.contains(it.getName() + "@"))) {
                throw identity(part.getClass(), "toString");
            }
        }
    }

    /** Without a hash code of its own, each object has had another lock, so there are none to keep. */
    private static IllegalArgumentException identity(Class<?> type, String method) {
        boolean hasHadLocks = method.equals("toString") && !inherits(type, "hashCode");
        return new IllegalArgumentException(type.getTypeName() + " has no " + method + " that follows from its value, "
                + "so equal objects could get different locks" + (hasHadLocks ? KEEP + "To correct it" + STOP + "use"
                        : ". Use") + " one of its properties, as in #order.id, or "
                + (Enum.class.isAssignableFrom(type) ? "its name()" : "give it such a " + method)
                + ". To lock several names, use Everlock.mutex(a, b)");
    }

    private static boolean inherits(Class<?> type, String method) {
        return ClassUtils.getMethod(type, method).getDeclaringClass() == Object.class;
    }

    private static boolean isGroup(Class<?> type) {
        return type.isArray() || Collection.class.isAssignableFrom(type) || Map.class.isAssignableFrom(type);
    }

    private static boolean isUnordered(Object value) {
        return value instanceof Set<?> && !(value instanceof SortedSet<?> || value instanceof EnumSet<?>)
                || value instanceof Map<?, ?> && !(value instanceof SortedMap<?, ?> || value instanceof EnumMap<?, ?>);
    }

    /** The dates and times of JDBC stand for the fields that they show. */
    private static boolean dependsOnZone(Object value) {
        return value instanceof Calendar || value instanceof Date
                && !List.of("java.sql.Date", "java.sql.Time").contains(value.getClass().getName());
    }

    private static boolean shows(String text, Object part) {
        try {
            return !isLazy(part) && !(part instanceof Collection<?> it && it.size() > text.length())
                    && !(part instanceof Map<?, ?> map && map.size() > text.length()) && text.contains(part.toString());
        } catch (RuntimeException e) {
            // The text was written without this failure, so it lacks the part.
            return false;
        }
    }

    /** To read such a collection would send a query. */
    private static boolean isLazy(Object value) {
        return Stream.of("org.hibernate.", "org.eclipse.persistence.").anyMatch(value.getClass().getName()::startsWith);
    }

    /** The value and the objects in it, without nulls and strings. */
    private static List<Object> parts(Object value) {
        var parts = new ArrayList<Object>();
        if (value == null || value instanceof String) {
            return parts;
        }
        Set<Object> known = Collections.newSetFromMap(new IdentityHashMap<>());
        parts.add(value);
        known.add(value);
        for (int i = 0; i < parts.size(); i++) {
            for (Object child : children(parts.get(i))) {
                if (parts.size() < MAX_PARTS && child != null && !(child instanceof String) && known.add(child)) {
                    parts.add(child);
                }
            }
        }
        return parts;
    }

    private static List<?> children(Object value) {
        if (value instanceof Enum<?> || isLazy(value)) {
            return List.of();
        } else if (value instanceof Object[] array) {
            return Arrays.asList(array).subList(0, Math.min(array.length, MAX_PARTS));
        } else if (value instanceof Optional<?> optional) {
            return optional.stream().toList();
        } else if (value instanceof AtomicReference<?> reference) {
            return Collections.singletonList(reference.get());
        } else if (value instanceof Map.Entry<?, ?> entry) {
            return Arrays.asList(entry.getKey(), entry.getValue());
        } else if (isGroup(value.getClass()) && value.getClass().getClassLoader() == null) {
            return elements(value);
        }
        var fields = new ArrayList<Object>();
        ReflectionUtils.doWithFields(value.getClass(), field -> fields.add(field.get(value)),
                field -> !Modifier.isStatic(field.getModifiers()) && field.getDeclaringClass().getClassLoader() != null
                        && !field.getName().contains("$") && field.trySetAccessible());
        return fields;
    }

    private static List<?> elements(Object group) {
        try {
            Collection<?> all = group instanceof Map<?, ?> map ? map.entrySet()
                    : group instanceof Collection<?> collection ? collection : List.of();
            return all.stream().limit(MAX_PARTS).toList();
        } catch (RuntimeException e) {
            // Another thread may change a collection that is no part of the key.
            return List.of();
        }
    }
}
