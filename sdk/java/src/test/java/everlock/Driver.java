package everlock;

import java.time.Duration;
import java.util.Arrays;
import java.util.Scanner;

/** The Java client of testing/scenarios, whose README describes its lines. */
final class Driver {
    private Driver() {
    }

    public static void main(String[] arguments) throws InterruptedException {
        Everlock locks = Everlock.builder().urls(Arrays.copyOfRange(arguments, 1, arguments.length)).build();
        System.out.println("ready");
        serve(locks, new Scanner(System.in));
    }

    private static void serve(Everlock locks, Scanner input) throws InterruptedException {
        for (String name = input.next(); !name.equals("release"); name = input.next()) {
            Lock lock = input.next().equals("fifo") ? locks.writeLock(name).fifo() : locks.writeLock(name);
            Duration wait = Duration.ofMillis(input.nextLong());
            Duration lease = Duration.ofMillis(input.nextLong());
            lock = (lease.isZero() ? lock : lock.lease(lease)).minHold(Duration.ofMillis(input.nextLong()));
            String outcome = "done";
            try (Held held = wait.isNegative() ? lock.acquire() : lock.acquire(wait)) {
                System.out.println("held " + held.token());
                serve(locks, input);
            } catch (ContendedException e) {
                outcome = "busy " + e.getMessage();
            } catch (UnavailableException e) {
                outcome = "unavailable " + e.getMessage();
            } catch (LockLostException e) {
                outcome = "lost " + e.getMessage();
            }
            System.out.println(outcome);
        }
    }
}
