package everlock;

import everlock.internal.spring.BootProperties;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Import;
import org.springframework.core.env.Environment;

/**
 * Gives a Spring Boot application an {@link Everlock} bean from the properties under {@code everlock}, and from any
 * {@link RedisCredentials.Provider} bean. It reads none of them if the application has an {@code Everlock} bean, or
 * lacks {@code everlock.urls}.
 *
 * <p>Each {@code Everlock} bean gets the {@link LockHook} beans, and records meters if there is a Micrometer registry.
 */
@AutoConfiguration
@Import(LockedSupport.class)
public final class EverlockAutoConfiguration {
    /** Spring calls it. */
    public EverlockAutoConfiguration() {
    }

    /** The application may have given the obvious names to other beans. */
    @Bean
    @Conditional(BootProperties.HasUrls.class)
    @ConditionalOnMissingBean
    Everlock autoConfiguredEverlock(Environment environment, ObjectProvider<RedisCredentials.Provider> credentials) {
        return new BootProperties(environment).client(credentials::getIfAvailable);
    }

    @Bean
    static BootHooks everlockBootHooks(ConfigurableListableBeanFactory factory) {
        return new BootHooks(factory);
    }
}
