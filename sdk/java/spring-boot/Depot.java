package depot;

import everlock.Everlock;
import everlock.LockEvent;
import everlock.LockHook;
import everlock.Locked;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.stereotype.Component;
import org.springframework.stereotype.Service;

/** An application with a hook of its own. It takes its locks after the start, and stays if it has a web server. */
@SpringBootApplication
class Depot {
    public static void main(String[] arguments) {
        var context = SpringApplication.run(Depot.class, arguments);
        Everlock locks = context.getBean(Everlock.class);
        context.getBean(Gate.class).open(() -> { });
        context.getBean(Gate.class).open(() -> locks.mutex("secret-gate", "fence").asLock().tryLock());
        System.out.println("depot port " + context.getEnvironment().getProperty("local.server.port"));
    }

    @Bean
    @Profile("own-client")
    Everlock ownClient(Environment environment) {
        return Everlock.builder().urls(environment.getProperty("everlock.urls")).build();
    }

    @Service
    static class Gate {
        @Locked(key = "'secret-gate'")
        public void open(Runnable work) {
            work.run();
        }
    }

    /** It depends on the client whose events it gets. */
    @Component
    static final class Journal implements LockHook {
        private final Everlock locks;

        Journal(Everlock locks) {
            this.locks = locks;
        }

        @Override
        public void onEvent(LockEvent event) {
            System.out.println("depot event " + event.kind() + " " + locks.getLock(event.name()).getHoldCount());
        }
    }
}
