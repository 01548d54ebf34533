package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.params.provider.Arguments.arguments;

import everlock.internal.spring.LockedKey;
import java.math.BigDecimal;
import java.nio.file.Path;
import java.time.DayOfWeek;
import java.time.Instant;
import java.time.LocalDate;
import java.util.Date;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.Arguments;
import org.junit.jupiter.params.provider.MethodSource;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;

/** The names that keys of {@link Locked} give. A name must never change, since running instances have it. */
class LockedKeyTest {
    private static final String IDENTITY = "has no toString that follows from its value";
    private static final String GROUP = "gives one lock for its whole text";

    static List<Arguments> names() {
        return List.of(
                arguments("#p0", 42L, "42"),
                arguments("#p0 + 1", 41, "42"),
                arguments("#p0 + ':a'", 1.5, "1.5:a"),
                arguments("'a:' + #p0", null, "a:null"),
                arguments("'a:' + #p0", 'c', "a:c"),
                arguments("'a:' + #p0", new BigDecimal("1.50"), "a:1.50"),
                arguments("'a:' + #p0", new UUID(0, 1), "a:00000000-0000-0000-0000-000000000001"),
                arguments("'a:' + #p0", Size.LARGE, "a:LARGE"),
                arguments("#p0.toString()", Size.LARGE, "big"),
                arguments("#p0", LocalDate.of(2020, 1, 2), "2020-01-02"),
                arguments("#p0", java.sql.Date.valueOf("2020-01-02"), "2020-01-02"),
                arguments("#p0", Instant.EPOCH, "1970-01-01T00:00:00Z"),
                arguments("#p0", Locale.GERMANY, "de_DE"),
                arguments("#p0", Path.of("a", "b"), "a/b"),
                arguments("#p0", new StringBuilder("a"), "a"),
                arguments("#p0", "Order@1b6d3586", "Order@1b6d3586"),
                arguments("#p0", new Box("joe.Doe@cafe"), "Box[content=joe.Doe@cafe]"),
                arguments("#p0", new Box(new Box(DayOfWeek.MONDAY)), "Box[content=Box[content=MONDAY]]"),
                arguments("#p0", new Customer("joe@shop"), "Customer[joe@shop]"),
                arguments("#p0[1] + ':' + #p0.size()", List.of("a", "b"), "b:2"),
                arguments("#p0['a']", Map.of("a", 1), "1"),
                arguments("#p0.toString()", List.of(1, 2), "[1, 2]"),
                arguments("T(String).join('-', #p0)", new TreeSet<>(Set.of("b", "a")), "a-b"),
                arguments("T(java.util.Arrays).hashCode(#p0)", new int[] {1}, "32"),
                arguments("#p0.hashCode() % 16", "a", "1"),
                arguments("'%s:%03d'.formatted('a', #p0)", 7, "a:007"),
                arguments("'a:'.concat(#p0)", 7, "a:7"),
                arguments("new String(#p0)", new char[] {'a', 'b'}, "ab"),
                arguments("new StringBuilder().append(#p0).toString()", new Box(1), "Box[content=1]"),
                // These follow the advice of the errors.
                arguments("'order:' + #p0.id", new OrderId("7"), "order:7"),
                arguments("#p0.text()", new Hashed(), "everlock.LockedKeyTest$Hashed@7"),
                arguments("#p0.toInstant()", new Date(0), "1970-01-01T00:00:00Z"),
                arguments("#p0.toString()", new Date(0), new Date(0).toString()),
                arguments("T(org.springframework.util.StringUtils).collectionToCommaDelimitedString(#p0)",
                        List.of(1, 2), "1,2"));
    }

    static List<Arguments> refusals() {
        var id = new OrderId("7");
        return List.of(
                arguments("#p0", List.of(1, 2), GROUP),
                arguments("#p0", List.of(), GROUP),
                arguments("'a:' + #p0", Set.of(1, 2), GROUP),
                arguments("#p0 + ':a'", Map.of(1, 2), GROUP),
                arguments("#p0", new long[] {1, 2}, GROUP),
                arguments("'a:' + #p0", new String[] {"a"}, GROUP),
                arguments("{#p0, 2}", 1, GROUP),
                arguments("#p0.![#this + 1]", List.of(1), GROUP),
                arguments("'a:' + #p0.content", new Box(List.of(1)), GROUP),
                arguments("'a:' + #p0", new Box(Set.of(1, 2)), GROUP),
                arguments("#p0", Optional.of(List.of(1, 2)), GROUP),
                arguments("'a:'.concat(#p0)", List.of(1, 2), GROUP),
                arguments("#p0.toString()", Set.of(1, 2), GROUP),
                arguments("T(String).join(',', #p0)", Set.of("a", "b"), GROUP),
                arguments("#p0", id, IDENTITY),
                arguments("'order:' + #p0", id, IDENTITY),
                arguments("#p0.toString()", id, IDENTITY),
                arguments("'order:%s'.formatted(#p0)", id, IDENTITY),
                arguments("T(String).valueOf(#p0)", id, IDENTITY),
                arguments("#p0.describe()", id, IDENTITY),
                arguments("#p0.toString()", List.of(id), IDENTITY),
                arguments("'a:' + #p0", new Box(new Box(id)), IDENTITY),
                arguments("#p0", new Box(new byte[] {1}), IDENTITY),
                arguments("#p0", new AtomicReference<>(id), IDENTITY),
                arguments("#p0", new Decorated(), IDENTITY),
                arguments("#p0", new Box(new Hashed()), "different locks. To keep its present locks"),
                arguments("#p0", (Runnable) Thread::yield, IDENTITY),
                arguments("#p0.hashCode()", id, "has no hashCode that follows"),
                arguments("#p0.hashCode() % 16", new Box(Size.LARGE), "has no hashCode that follows"),
                arguments("'day:' + #p0", new Date(0), "depends on the time zone"),
                arguments("#p0", new Box(new Date(0)), "depends on the time zone"));
    }

    @ParameterizedTest
    @MethodSource("names")
    void aKeyKeepsItsName(String key, Object argument, String name) throws Exception {
        assertEquals(name, name(key, argument));
    }

    @ParameterizedTest
    @MethodSource("refusals")
    void aKeyThatWouldLetEqualArgumentsRunTogetherIsRefused(String key, Object argument, String cause) {
        String message = assertThrows(IllegalArgumentException.class, () -> name(key, argument)).getMessage();
        assertTrue(message.contains(cause), message);
        assertTrue(!cause.equals(GROUP) || message.matches(".*To keep its present locks.*mutex\\(a, b\\).*"), message);
    }

    /** Spring caches methods in an expression, so it is evaluated twice. */
    private static String name(String source, Object argument) throws Exception {
        var key = new LockedKey(source, Object.class.getMethod("equals", Object.class),
                new DefaultListableBeanFactory());
        String first = key.of(new Object[] {argument});
        assertEquals(first, key.of(new Object[] {argument}));
        return first;
    }

    enum Size {
        LARGE;

        @Override
        public String toString() {
            return "big";
        }
    }

    public record Box(Object content) {
    }

    /** Spring converts a class with a factory or a constructor from String to text, by its toString. */
    public static class OrderId {
        public final String id;

        OrderId(String id) {
            this.id = id;
        }

        public static OrderId valueOf(String id) {
            return new OrderId(id);
        }

        public String describe() {
            return "order " + this;
        }
    }

    public static class Hashed {
        public String text() {
            return toString();
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Hashed;
        }

        @Override
        public int hashCode() {
            return 7;
        }
    }

    static class Decorated {
        @Override
        public String toString() {
            return "Decorated@" + Integer.toHexString(System.identityHashCode(this)) + "[id=7]";
        }
    }

    /** Its text shows none of the fields that would be refused. */
    static class Customer {
        final String mail;
        final List<Object> orders = List.of(new OrderId("7"), this);
        final Date since = new Date(0);

        Customer(String mail) {
            this.mail = mail;
        }

        @Override
        public String toString() {
            return "Customer[" + mail + "]";
        }
    }
}
