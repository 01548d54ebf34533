package everlock;

import static org.junit.jupiter.api.Assertions.assertEquals;

import everlock.internal.names.ProcessNote;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.support.Utils;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.condition.EnabledOnOs;
import org.junit.jupiter.api.condition.OS;

/** The note of a lock for which the caller gives none. */
class ProcessNoteTest {
    private static final String PID = " pid " + ProcessHandle.current().pid();

    @InBothModes
    @EnabledOnOs(OS.LINUX)
    void theDefaultNamesTheProcess(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            for (Everlock locks : List.of(servers.gateway(mode).client(), new FakeEverlock().client())) {
                assertEquals(Servers.run("uname", "-n") + PID, noteOf(locks, locks.mutex("a")));
                assertEquals("mine", noteOf(locks, locks.mutex("a").note("mine")));
                assertEquals("", noteOf(locks, locks.mutex("a").note("")));
                assertEquals(Utils.getHostname() + PID, noteOfJob(locks));
                for (var lock : List.of(locks.getLock("shop:a"), locks.getReadWriteLock("shop:a").readLock(),
                        new EverlockLockRegistry(locks, "shop").obtain("a"))) {
                    lock.lock();
                    LockStatus status = locks.status("shop:a");
                    lock.unlock();
                    assertEquals(Servers.run("uname", "-n") + PID,
                            status.note().or(() -> status.holders().get(0).note()).orElseThrow());
                }
            }
        }
    }

    @InBothModes
    void theSettingTurnsItOffButAJobKeepsItsHost(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            var builder = servers.gateway(mode).builder();
            Everlock off = builder.processNote(false).build();
            assertEquals("", noteOf(off, off.mutex("a")));
            assertEquals("mine", noteOf(off, off.mutex("a").note("mine")));
            assertEquals(Utils.getHostname(), noteOfJob(off));
            assertEquals(Utils.getHostname() + PID, noteOfJob(builder.processNote(true).build()));
        }
    }

    @Test
    void itFitsAndKeepsThePid() {
        assertEquals("unknown pid 4242", ProcessNote.text("", 4242));
        assertEquals("h".repeat(82) + " pid 4242", ProcessNote.text("h".repeat(255), 4242));
        assertEquals("🔒".repeat(20) + " pid 4242", ProcessNote.text("🔒".repeat(30), 4242));
    }

    private static String noteOf(Everlock locks, Lock lock) throws InterruptedException {
        Held held = lock.acquire();
        try (held) {
            return locks.status("a").note().orElse("");
        }
    }

    private static String noteOfJob(Everlock locks) throws InterruptedException {
        var job = new LockConfiguration(Instant.now(), "job", Servers.PATIENCE, Duration.ZERO);
        var lock = new EverlockLockProvider(locks).lock(job).orElseThrow();
        try {
            return locks.status("job").note().orElse("");
        } finally {
            lock.unlock();
        }
    }
}
