package everlock;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Import;
import org.springframework.context.annotation.Lazy;
import org.springframework.core.env.Environment;

/**
 * Gives a Spring Boot application an {@link Everlock} bean from the properties {@code everlock.urls},
 * {@code everlock.api-key}, {@code everlock.prefix} and {@code everlock.lease}. It reads none of them if the
 * application has such a bean, lacks {@code everlock.urls}, or never uses the bean.
 */
@AutoConfiguration
@Import(LockedSupport.class)
public final class EverlockAutoConfiguration {
    /** Spring calls it. */
    public EverlockAutoConfiguration() {
    }

    /**
     * An application of an earlier release may have given the obvious names to other beans, and may have its own
     * properties under {@code everlock}. The bean is lazy, so that these stop only an application that uses it.
     */
    @Bean
    @Lazy
    @Conditional(BootProperties.HasUrls.class)
    @ConditionalOnMissingBean
    Everlock autoConfiguredEverlock(Environment environment) {
        return new BootProperties(environment).client();
    }
}
