package kiosk;

import everlock.Everlock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.stereotype.Service;

/** An application whose client is no bean. */
@SpringBootApplication
class Kiosk {
    public static void main(String[] arguments) throws InterruptedException {
        try (var context = SpringApplication.run(Kiosk.class, arguments)) {
            System.out.println("kiosk clients " + context.getBeanNamesForType(Everlock.class).length);
            System.out.println("kiosk class " + context.getBean(Till.class).getClass().getSimpleName());
            System.out.println("kiosk locked " + context.getBean(Till.class).sell());
        }
    }

    /** No proxy can extend it. */
    @Service("everlock")
    static final class Till {
        private final Everlock locks = Everlock.builder().urls(System.getProperty("url")).build();

        boolean sell() throws InterruptedException {
            var lock = locks.mutex("till").asLock();
            lock.lock();
            try {
                return locks.status("till").isLocked();
            } finally {
                lock.unlock();
            }
        }
    }
}
