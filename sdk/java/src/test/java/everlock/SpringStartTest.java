package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import everlock.internal.Arguments;
import everlock.internal.spring.BootProperties;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;
import org.springframework.beans.factory.InitializingBean;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.core.PriorityOrdered;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.scheduling.annotation.Async;
import reactor.core.publisher.Mono;

/** What the auto-configuration and {@link Locked} accept and refuse at the start of an application. */
class SpringStartTest {
    private static final String URLS = "everlock.urls=http://127.0.0.1:1";

    private final AnnotationConfigApplicationContext context = new AnnotationConfigApplicationContext();

    @AfterEach
    void stop() {
        context.close();
    }

    @Test
    void thePropertiesGiveAClient(@TempDir Path folder) throws Exception {
        String flag = "--api-key-secret-file=" + Files.writeString(folder.resolve("a"), "0123456789abcdef".repeat(4));
        String key = Servers.run(Servers.PROGRAM, "keys", "issue", "--identity=acme", flag);
        try (var servers = new Servers(1)) {
            var dead = servers.proxy();
            dead.kill();
            var proxy = servers.proxy("--auth=keys", flag);
            context.getEnvironment().getPropertySources().addFirst(new SystemEnvironmentPropertySource(
                    "systemEnvironment", Map.of("EVERLOCK_PREFIX", "staging", "EVERLOCK_NODES", "for the command")));
            start("everlock.urls[0]=" + dead.url() + " everlock.urls[1]=" + proxy.url() + " everlock.apiKey=" + key);
            context.getBean(Everlock.class).getLock("a").lock();
            assertTrue(Everlock.builder().urls(proxy.url()).apiKey(key).build().status("staging:a").isLocked());
        }
    }

    @ParameterizedTest
    @CsvSource({"PROXY, 4m, 120000, 240000", "PROXY, PT4M, 120000, 240000", "PROXY, 240000, 120000, 240000",
        "PROXY, 240S, 120000, 240000", "PROXY, '', 20000, 30000",
        "DIRECT, 4m, 120000, 240000", "DIRECT, '', 20000, 30000"})
    void aLockedMethodGetsTheLeaseOfTheProperty(Mode mode, String lease, long above, long most) throws Exception {
        try (var servers = new Servers(1)) {
            context.registerBean(Reader.class);
            start(String.join(" ", servers.gateway(mode).properties()) + " everlock.lease=" + lease);
            long left = context.getBean(Reader.class).millisLeft(context.getBean(Everlock.class));
            assertTrue(above < left && left <= most, left + " ms");
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"30000", "30S", "+30s", "500MS", "2M", "1H", "1D", "20000000ns", "20000us", "pt30s", "-1s",
        "2678400000", "30sec", "1.5s", "30 s", "1w", "s", "999999999999999999d", "99999999999999999999"})
    void aTimeIsReadAsSpringBootReadsIt(String text) {
        Optional<Duration> expected;
        try {
            expected = Optional.of(DurationStyle.detectAndParse(text));
        } catch (IllegalArgumentException e) {
            expected = Optional.empty();
        }
        assertEquals(expected, Arguments.time(text));
    }

    @Test
    void aLeaseThatWasProbablyMeantInSecondsGetsAWarning() {
        try (var log = LoggedWarnings.about("everlock.lease")) {
            start(URLS + " everlock.lease=30");
            assertEquals(List.of("the property everlock.lease has no unit, so it means 30 ms. "
                    + "If you mean seconds, write 30s"), log.lines);
        }
    }

    @Test
    void theTimesOfALockedMethodMayBePropertiesInSpringsForms() {
        context.registerBean(Configured.class);
        start(URLS + " shop.wait=5000 shop.limit=10M");
    }

    @InBothModes
    void theListOfUrlsMayEndWithAComma(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            start(String.join(" ", servers.gateway(mode).properties().reversed()) + ",");
            assertFalse(context.getBean(Everlock.class).status("a").isLocked());
        }
    }

    @Test
    void withoutUrlsNothingIsRead() {
        start("everlock.url=http://127.0.0.1:1 everlock.prefix=${missing}");
        assertEquals(0, context.getBeanNamesForType(Everlock.class).length);
    }

    @Test
    void theApplicationsOwnClientWins() {
        Everlock own = new FakeEverlock().client();
        context.registerBean(Everlock.class, () -> own);
        start("everlock.urls=wrong everlock.lease=5s");
        assertSame(own, context.getBean(Everlock.class));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', value = {
        "everlock.urls=                                  | everlock.urls is wrong: it is empty",
        "everlock.urls=,                                 | everlock.urls is wrong: it is empty",
        "everlock.urls=ftp://:s3cret@127.0.0.1           | everlock.urls is wrong: urls takes URLs of Redis",
        "everlock.urls=http://user:s3cret@127.0.0.1      | everlock.urls is wrong: urls takes URLs of Redis",
        "everlock.urls[1]=http://s3cret                  | everlock.urls is wrong: Spring Boot can't read it",
        URLS + " everlock.api-key=s3cretä                | everlock.api-key is wrong: apiKey must have only",
        URLS + " everlock.api-key=s3cret${MISSING}       | everlock.api-key is wrong: it has a placeholder",
        URLS + " everlock.prefix=${MISSING}              | everlock.prefix is wrong: it has a placeholder",
        URLS + " everlock.lease=30sec                    | everlock.lease is wrong: it gives no time",
        URLS + " everlock.lease=1ms                      | everlock.lease is wrong: lease must be at least 10 ms",
        URLS + " everlock.api-kye=s3cret                 | everlock.api-kye is wrong: everlock has no such property",
        URLS + " everlock.prefix[0]=a                    | everlock.prefix[0] is wrong: everlock has no such"})
    void aWrongPropertyStopsItWithoutItsValue(String properties, String message) {
        context.registerBean(Injected.class);
        assertFalse(assertStops(properties, message).contains("s3cret"));
    }

    @Test
    void thePrefixFollowsTheTableOfAllClients() throws Exception {
        for (PrefixTest.Row row : PrefixTest.table().accepted()) {
            assertEquals(row.beforeNames() + "a", withPrefix(row.prefix()).mutex("a").key());
        }
        for (PrefixTest.Row row : PrefixTest.table().refused()) {
            String message = assertThrows(IllegalArgumentException.class, () -> withPrefix(row.prefix())).getMessage();
            assertTrue(message.contains("everlock.prefix is wrong") && message.contains(row.cause()), message);
        }
    }

    @Test
    void aWrongPropertyStopsItIfOnlyALazyBeanHasALockedMethod() {
        context.registerBean(Good.class, definition -> definition.setLazyInit(true));
        assertStops(URLS + " everlock.prefx=staging", "everlock.prefx is wrong");
    }

    @Test
    void aWrongPropertyStopsItEvenIfNoBeanNeedsTheClient() {
        assertStops(URLS + " everlock.prefx=staging", "everlock.prefx is wrong");
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', value = {
        "Private          | it is private",
        "InheritsPrivate  | it is private",
        "Static           | it is static",
        "Final            | it is final",
        "FinalClass       | FinalClass is final",
        "Initializing     | Spring calls it without the proxy",
        "ReturnsFuture    | it returns a CompletableFuture",
        "ReturnsMono      | it returns a Mono",
        "GenericFuture    | it returns a CompletableFuture",
        "AsyncIsOff       | It may do so with @Async and @EnableAsync",
        "ListKey          | java.util.List gives one lock for its whole text",
        "EmptyKey         | the key is empty",
        "BrokenKey        | does not parse",
        "UnquotedKey      | has the unknown name orders",
        "WrongParameter   | has #number, which is no parameter",
        "WrongBean        | has @keys, which is no bean",
        "WrongWait        | waitFor is \"5\", which gives no time",
        "WrongLimit       | timeLimit must be at least 10 ms"})
    void aMethodThatCannotBeProtectedStopsItAlsoInALazyBean(String bean, String message) throws Exception {
        Class<?> type = Class.forName(getClass().getName() + "$" + bean);
        context.registerBean(type, definition -> definition.setLazyInit(true));
        assertTrue(assertStops(URLS, message).contains("can't take its lock"));
    }

    @Test
    void anInitMethodStopsIt() {
        context.registerBean(Good.class, definition -> definition.setInitMethodName("work"));
        assertStops(URLS, "Spring calls it without the proxy");
    }

    @Test
    void aMissingClientStopsIt() {
        context.registerBean(Good.class);
        assertStops("everlock.url=http://127.0.0.1:1", "there is no Everlock bean. Set everlock.urls");
    }

    @Test
    void twoClientsStopIt() {
        context.registerBean(Good.class, definition -> definition.setScope("prototype"));
        context.registerBean("first", Everlock.class, new FakeEverlock()::client);
        context.registerBean("second", Everlock.class, new FakeEverlock()::client);
        assertStops(URLS, "Mark one with @Primary");
    }

    @Test
    void aBeanThatIsTooEarlyForAProxyStopsIt() {
        context.registerBean(Good.class);
        context.registerBean(Early.class, () -> new Early(context.getBean(Good.class)));
        assertStops(URLS, "a BeanPostProcessor depends on it");
    }

    @Test
    void aKeyMayUseAllOfTheLanguage() throws Exception {
        var fake = new FakeEverlock();
        context.registerBean(Everlock.class, fake::client);
        context.registerBean("region", String.class, () -> "eu");
        context.registerBean(Rich.class);
        start(URLS);
        fake.setBusy("EU:1:a:2", true);
        Rich bean = context.getBean(Rich.class);
        assertThrows(ContendedException.class, () -> bean.work(List.of("", "a"), Map.of("x", 2)));
    }

    private static Everlock withPrefix(String prefix) {
        var environment = new StandardEnvironment();
        environment.getPropertySources().addFirst(new MapPropertySource("test",
                Map.of("everlock.urls", "http://127.0.0.1:1", "everlock.prefix", prefix)));
        return new BootProperties(environment).client(() -> null);
    }

    private void start(String properties) {
        Map<String, Object> values = Arrays.stream(properties.split(" +")).map(it -> it.split("=", 2))
                .collect(Collectors.toMap(it -> it[0], it -> it[1]));
        context.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", values));
        context.register(EverlockAutoConfiguration.class);
        context.refresh();
    }

    /** Returns the error with all of its causes. */
    private String assertStops(String properties, String message) {
        var report = new StringWriter();
        assertThrows(RuntimeException.class, () -> start(properties)).printStackTrace(new PrintWriter(report));
        assertTrue(report.toString().contains(message), report.toString());
        return report.toString();
    }

    static class Good {
        @Locked(key = "'a'")
        void work() {
        }
    }

    static class Configured {
        @Locked(key = "'a'", waitFor = "${shop.wait}", timeLimit = "${shop.limit}")
        void work() {
        }
    }

    static class Reader {
        @Locked(key = "'a'")
        long millisLeft(Everlock client) throws InterruptedException {
            return client.status("a").remaining().orElseThrow().toMillis();
        }
    }

    record Injected(Everlock client) {
    }

    static class Rich {
        @Locked(waitFor = "0s", key = "@region.toUpperCase() + ':' + T(Math).abs(-1) + ':' "
                + "+ #names.?[length() > 0 and #this != 'b'][0] + ':' + #sizes[x]")
        void work(List<String> names, Map<String, Integer> sizes) {
        }
    }

    record Early(Good dependency) implements BeanPostProcessor, PriorityOrdered {
        @Override
        public int getOrder() {
            return 0;
        }
    }

    static class Private {
        @Locked(key = "'a'")
        private void work() {
        }
    }

    static class InheritsPrivate extends Private {
    }

    static class Static {
        @Locked(key = "'a'")
        static void work() {
        }
    }

    static class Final {
        @Locked(key = "'a'")
        final void work() {
        }
    }

    static final class FinalClass {
        @Locked(key = "'a'")
        void work() {
        }
    }

    static class Initializing implements InitializingBean {
        @Override
        @Locked(key = "'a'")
        public void afterPropertiesSet() {
        }
    }

    static class ReturnsFuture {
        @Locked(key = "'a'")
        CompletableFuture<String> work() {
            return new CompletableFuture<>();
        }
    }

    static class ReturnsMono {
        @Locked(key = "'a'")
        Mono<String> work() {
            return Mono.empty();
        }
    }

    static class Generic<T> {
        @Locked(key = "'a'")
        T work(T value) {
            return value;
        }
    }

    static class GenericFuture extends Generic<CompletableFuture<String>> {
    }

    static class AsyncIsOff {
        @Async
        @Locked(key = "'a'")
        CompletableFuture<String> work() {
            return new CompletableFuture<>();
        }
    }

    static class ListKey {
        @Locked(key = "'accounts:' + #ids")
        void work(List<Long> ids) {
        }
    }

    static class EmptyKey {
        @Locked(key = " ")
        void work() {
        }
    }

    static class BrokenKey {
        @Locked(key = "account:#id")
        void work(long id) {
        }
    }

    static class UnquotedKey {
        @Locked(key = "orders")
        void work() {
        }
    }

    static class WrongParameter {
        @Locked(key = "'account:' + #number")
        void work(long id) {
        }
    }

    static class WrongBean {
        @Locked(key = "@keys.of(#id)")
        void work(long id) {
        }
    }

    static class WrongWait {
        @Locked(key = "'a'", waitFor = "5")
        void work() {
        }
    }

    static class WrongLimit {
        @Locked(key = "'a'", timeLimit = "0s")
        void work() {
        }
    }
}
