package everlock;

import java.time.Duration;
import java.util.Scanner;

/** The Java client of scripts/chaos. testing/chaos/src/balanced/driven.rs describes its lines. */
final class Chaos {
    private final Everlock locks;
    private Held held;

    private Chaos(Everlock locks) {
        this.locks = locks;
    }

    public static void main(String[] urls) throws InterruptedException {
        try (Everlock locks = Everlock.builder().urls(urls).build(); var input = new Scanner(System.in)) {
            var chaos = new Chaos(locks);
            while (input.hasNextLine()) {
                try {
                    System.out.println(chaos.answer(input.nextLine().split(" ")));
                } catch (ContendedException e) {
                    System.out.println("contended");
                } catch (UnavailableException e) {
                    System.out.println("unavailable");
                } catch (LockLostException e) {
                    System.out.println("lost " + e.getMessage());
                }
            }
        }
    }

    private Object answer(String[] words) throws InterruptedException {
        if (words[0].equals("remaining")) {
            return held.remaining().toMillis() * 1_000;
        }
        if (words[0].equals("release")) {
            held.close();
            return "ok";
        }
        Lock lock = switch (words[0]) {
            case "fifo" -> locks.mutex(words[1]).fifo();
            case "read" -> locks.readLock(words[1]);
            case "permit" -> locks.semaphore(words[1], 3);
            default -> locks.mutex(words[1]);
        };
        lock = lock.note(words[2]).lease(Duration.ofMillis(Long.parseLong(words[3])));
        held = lock.acquire(Duration.ofMillis(Long.parseLong(words[4])));
        return held.token();
    }
}
