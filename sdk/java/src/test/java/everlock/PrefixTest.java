package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import net.javacrumbs.shedlock.core.LockConfiguration;
import org.junit.jupiter.api.Test;

class PrefixTest {
    @Test
    void onlyTheSettingGoesBeforeNames() throws Exception {
        try (var servers = new Servers(1)) {
            var proxy = servers.proxy();
            Everlock plain = proxy.client();
            Everlock staging = Everlock.builder().urls(proxy.url()).prefix("staging").build();
            try (Held held = staging.mutex("a", "b").acquire()) {
                assertEquals(Set.of("a", "b"), held.tokens().keySet());
                assertTrue(staging.status("a").isLocked() && plain.status("staging:b").isLocked());
            }
            assertThrows(IllegalArgumentException.class, () -> staging.mutex("n".repeat(505)));
            var job = new LockConfiguration(Instant.now(), "job", Duration.ofHours(1), Duration.ofHours(1));
            new EverlockLockProvider(staging).lock(job).orElseThrow().unlock();
            new EverlockLockProvider(plain).lock(job).orElseThrow().unlock();

            var command = Servers.command(Servers.java(), getClass().getName(), proxy.url()).redirectErrorStream(true);
            command.environment().put("EVERLOCK_PREFIX", "other");
            List<String> log = servers.spawn(command).inputReader().lines().toList();
            assertEquals(1, log.stream().filter(line -> line.contains("EVERLOCK_PREFIX")).count(), log.toString());
            assertEquals(3, log.stream().filter("true"::equals).count(), log.toString());
        }
    }

    public static void main(String[] urls) throws InterruptedException {
        for (String prefix : new String[] {null, "", "staging"}) {
            System.out.println(Everlock.builder().urls(urls).prefix(prefix).build().status("job").isLocked());
        }
    }
}
