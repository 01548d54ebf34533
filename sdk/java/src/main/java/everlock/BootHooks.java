package everlock;

import everlock.internal.spring.Meters;
import java.util.List;
import java.util.stream.Stream;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.util.ClassUtils;

/**
 * Gives each {@link Everlock} bean the application's {@link LockHook} beans, and {@link Meters} if it has a registry.
 *
 * <p>It looks for them after Spring has created the singletons. So a hook may depend on a client, and the registry is
 * not created before its own post-processors. It creates no client that is lazy.
 */
final class BootHooks implements BeanPostProcessor, SmartInitializingSingleton {
    private static final boolean HAS_MICROMETER =
            ClassUtils.isPresent("io.micrometer.core.instrument.MeterRegistry", BootHooks.class.getClassLoader());

    private final ConfigurableListableBeanFactory factory;
    private volatile List<LockHook> hooks = List.of();

    BootHooks(ConfigurableListableBeanFactory factory) {
        this.factory = factory;
    }

    @Override
    public void afterSingletonsInstantiated() {
        String[] clients = factory.getBeanNamesForType(Everlock.class, true, false);
        if (clients.length == 0) {
            return;
        }
        Stream<LockHook> meters = HAS_MICROMETER ? Meters.of(factory).stream() : Stream.empty();
        hooks = Stream.concat(meters, factory.getBeanProvider(LockHook.class).orderedStream()).toList();
        Stream.of(clients).filter(factory::containsSingleton).map(factory::getBean).forEach(this::attach);
    }

    @Override
    public Object postProcessAfterInitialization(Object bean, String name) {
        attach(bean);
        return bean;
    }

    /** A mock of a client has no hooks. */
    private void attach(Object bean) {
        if (!hooks.isEmpty() && bean instanceof Everlock client && client.hooks != null) {
            client.hooks.setBeans(hooks);
        }
    }
}
