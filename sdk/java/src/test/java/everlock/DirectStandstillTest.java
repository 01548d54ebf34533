package everlock;

import static everlock.DirectKit.LONG;
import static everlock.DirectKit.assertRefused;
import static everlock.DirectKit.client;
import static everlock.DirectKit.isFree;
import static everlock.DirectKit.url;
import static everlock.Servers.PATIENCE;
import static everlock.Servers.eventually;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.jdi.Bootstrap;
import com.sun.jdi.VirtualMachine;
import everlock.DirectKit.Child;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** A debugger suspends all Java threads of another JVM, as a garbage collection does. The library's threads go on. */
class DirectStandstillTest {
    /** The child's lock must survive a busy machine with this lease. */
    private static final Duration LEASE = Duration.ofSeconds(6);
    private static final Duration SHORT_LEASE = Duration.ofSeconds(2);

    private final Servers servers = new Servers(0);
    private final String url = url(servers.redis());
    private final Everlock rival = client(url);
    private Child child;
    private VirtualMachine jvm;

    DirectStandstillTest() throws Exception {
    }

    @AfterEach
    void stop() {
        rival.close();
        servers.close();
    }

    @Test
    void renewalsGoOnForALeaseButNotForEver() throws Exception {
        start(Holder.class);
        child.says("held");
        jvm.suspend();
        Thread.sleep(LEASE.plusMillis(200));
        assertFalse(isFree(rival, "job"));
        rival.mutex("short").acquire(PATIENCE).close();
        jvm.resume();
        child.tell();
        child.ends();
    }

    @Test
    void aJvmThatHangsDoesNotKeepALockForWhichItWasWaiting() throws Exception {
        try (Held _ = rival.mutex("job").lease(LONG).fifo().acquire(PATIENCE)) {
            start(Waiter.class);
            eventually("the child waits", () -> rival.status("job").queueLength() == 1);
            jvm.suspend();
        }
        // The child is first in the queue.
        rival.mutex("job").fifo().acquire(PATIENCE).close();
        jvm.resume();
        child.ends();
    }

    private void start(Class<?> main) throws Exception {
        rival.mutex("first").acquire(PATIENCE).close();
        child = new Child(servers, List.of("-agentlib:jdwp=transport=dt_socket,server=y,suspend=n,address=127.0.0.1:0"),
                main, url);
        var connector = Bootstrap.virtualMachineManager().attachingConnectors().stream()
                .filter(it -> it.name().equals("com.sun.jdi.SocketAttach")).findAny().orElseThrow();
        var arguments = connector.defaultArguments();
        arguments.get("hostname").setValue("127.0.0.1");
        arguments.get("port").setValue(child.says("Listening for transport dt_socket at address: "));
        jvm = connector.attach(arguments);
    }

    static final class Holder {
        static void main(String[] arguments) throws Exception {
            Everlock client = client(arguments[0]);
            try (Held kept = client.mutex("job").lease(LEASE).acquire(PATIENCE)) {
                Held lost = client.mutex("short").lease(SHORT_LEASE).acquire(PATIENCE);
                var told = new CountDownLatch(1);
                lost.onLost(told::countDown);
                IO.println("held");
                IO.readln();
                assertTrue(kept.isValid());
                assertFalse(lost.isValid());
                assertRefused(LockLostException.class, "the JVM stood still", lost::close);
                told.await();
            }
        }
    }

    static final class Waiter {
        static void main(String[] arguments) throws Exception {
            try (Held held = client(arguments[0]).mutex("job").lease(SHORT_LEASE).fifo().acquire()) {
                assertTrue(held.isValid());
            }
        }
    }
}
