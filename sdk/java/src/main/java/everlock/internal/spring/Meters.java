package everlock.internal.spring;

import everlock.LockEvent;
import everlock.LockHook;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.util.Optional;
import org.springframework.beans.factory.BeanFactory;

/** Records waits and holds with Micrometer. A lock's name is no tag, since each name would add a time series. */
public final class Meters implements LockHook {
    private final MeterRegistry registry;

    private Meters(MeterRegistry registry) {
        this.registry = registry;
    }

    /** If there are several registries, Spring Boot has a primary one that writes to all. */
    public static Optional<LockHook> of(BeanFactory factory) {
        return Optional.ofNullable(factory.getBeanProvider(MeterRegistry.class).getIfUnique()).map(Meters::new);
    }

    @Override
    public void onEvent(LockEvent event) {
        boolean isWait = event.kind().equals("acquired") || event.kind().equals("refused");
        // Prometheus needs the same tags in all meters of one name.
        Timer.builder(isWait ? "everlock.wait" : "everlock.hold")
                .description(isWait ? "Waits for a lock" : "Holds of a lock")
                .tags("outcome", event.kind(), "reason", event.reason().orElse("none"))
                .register(registry).record(event.duration());
    }
}
