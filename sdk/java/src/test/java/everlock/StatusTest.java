package everlock;

import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static everlock.Servers.inThread;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Optional;

/** The states that only real servers have. {@link ParityTest} has the others. */
class StatusTest {
    @InBothModes
    void waitersAndRevocationsShowWithADeadNodeAndADeadProxy(Mode mode) throws Exception {
        try (var servers = new Servers(3)) {
            var gateway = servers.gateway(mode);
            var dead = servers.gateway(mode);
            dead.kill();
            servers.nodes.get(0).kill();
            Everlock observer = gateway.clientAfter(dead);
            Everlock locks = gateway.client();
            Held held = locks.mutex("a").acquire();
            Held reader = locks.readLock("b").acquire();
            var waiter = inThread(locks.mutex("a").fifo().lease(PATIENCE)::acquire);
            var writer = inThread(locks.writeLock("b")::acquire);
            eventually("the queue shows", () -> observer.status("a").queueLength() == 1);
            eventually("the writer shows", () -> observer.status("b").writersWaiting() == 1);
            held.close();
            reader.close();
            writer.get().close();
            waiter.get();
            assertFalse(observer.status("a").isRevoked());
            gateway.ask("revoke", "a");
            assertTrue(observer.status("a").isRevoked());
            gateway.kill();
            assertThrows(UnavailableException.class, () -> observer.status("a"));
            assertThrows(IllegalArgumentException.class, () -> observer.status(null));
        }
    }

    @InBothModes
    void thePauseShows(Mode mode) throws Exception {
        try (var servers = new Servers(0)) {
            var gateway = servers.gateway(mode, List.of(servers.redis()), "?init=30s");
            LockStatus status = gateway.client().status("a");
            assertFalse(status.isLocked());
            long seconds = status.pausedFor().orElseThrow().toSeconds();
            assertTrue(0 < seconds && seconds < 60, status.toString());
            assertTrue(status.warning().orElseThrow().contains("paused"), status.toString());
        }
    }

    @InBothModes
    void leftoversShow(Mode mode) throws Exception {
        try (var servers = new Servers(3)) {
            Everlock locks = servers.gateway(mode).client();
            Held held = locks.mutex("a").acquire();
            var first = servers.nodes.get(0);
            eventually("the node has the key", () -> !first.redis("KEYS", "Evermind:*a").isEmpty());
            String otherKey = first.redis("KEYS", "Evermind:*a") + "2";
            held.close();
            for (var node : servers.nodes) {
                node.redis("SET", otherKey, "owner " + node.address());
            }
            eventually("the name is blocked", () -> locks.status("a2").isBlocked());
            LockStatus.Leftover leftover = locks.status("a2").leftovers().get(0);
            assertEquals("leftover", leftover.kind());
            assertEquals(1, leftover.nodes());
            assertEquals(Optional.empty(), leftover.remaining());
        }
    }
}
