package everlock;

import org.springframework.beans.factory.config.BeanDefinition;
import org.springframework.beans.factory.support.BeanDefinitionRegistry;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.ApplicationContextInitializer;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.ImportBeanDefinitionRegistrar;
import org.springframework.core.type.AnnotationMetadata;

/**
 * Turns {@link Locked} on. Without Spring Boot, add {@code @Import(LockedSupport.class)} to a configuration.
 *
 * <p>Spring Boot runs it as an initializer, so a method also gets its lock where the auto-configuration is off. It
 * adds a listener to each transaction manager, and changes no other bean that lacks the annotation.
 */
public final class LockedSupport
        implements ImportBeanDefinitionRegistrar, ApplicationContextInitializer<ConfigurableApplicationContext> {
    /** Spring calls it. */
    public LockedSupport() {
    }

    @Override
    public void registerBeanDefinitions(AnnotationMetadata importer, BeanDefinitionRegistry registry) {
        register(registry);
    }

    @Override
    public void initialize(ConfigurableApplicationContext context) {
        if (context instanceof BeanDefinitionRegistry registry) {
            register(registry);
        }
    }

    private static void register(BeanDefinitionRegistry registry) {
        String name = LockedBeans.class.getName();
        if (!registry.containsBeanDefinition(name)) {
            var definition = new RootBeanDefinition(LockedBeans.class);
            definition.setRole(BeanDefinition.ROLE_INFRASTRUCTURE);
            registry.registerBeanDefinition(name, definition);
        }
    }
}
