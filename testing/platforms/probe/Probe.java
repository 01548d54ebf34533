package probe;

import everlock.Everlock;
import everlock.Held;
import java.time.Duration;

/** Takes a lock on the Redis server whose URL is its argument, and prints the token. */
public final class Probe {
    public static void main(String[] arguments) throws InterruptedException {
        try (var locks = Everlock.builder().urls(arguments[0]).build();
                var rival = Everlock.builder().urls(arguments[0]).build();
                Held held = locks.mutex("java").acquire(Duration.ofMinutes(1))) {
            if (rival.mutex("java").tryAcquire().isPresent()) {
                throw new AssertionError("the lock has two holders");
            }
            System.out.println("token " + held.token());
        }
    }
}
