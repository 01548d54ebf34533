package everlock.internal.spring;

import everlock.Everlock;
import everlock.RedisCredentials;
import everlock.internal.Arguments;
import everlock.internal.Warnings;
import everlock.internal.direct.Settings;
import everlock.internal.names.PrefixRules;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.boot.context.properties.bind.BindException;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.source.ConfigurationPropertyName;
import org.springframework.boot.context.properties.source.ConfigurationPropertySource;
import org.springframework.boot.context.properties.source.ConfigurationPropertySources;
import org.springframework.boot.context.properties.source.ConfigurationPropertyState;
import org.springframework.boot.context.properties.source.IterableConfigurationPropertySource;
import org.springframework.context.annotation.Condition;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.env.Environment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.core.type.AnnotatedTypeMetadata;

/**
 * Makes a client of Spring Boot's properties. Spring Boot's report of a failed binding prints the value, which may be a
 * secret. So no error here has such a failure as its cause, or any value but the prefix.
 */
public final class BootProperties {
    private static final ConfigurationPropertyName ROOT = ConfigurationPropertyName.of("everlock");
    private static final ConfigurationPropertyName URLS = ROOT.append("urls");
    private static final ConfigurationPropertyName API_KEY = ROOT.append("api-key");
    private static final ConfigurationPropertyName PREFIX = ROOT.append("prefix");
    private static final ConfigurationPropertyName LEASE = ROOT.append("lease");
    /** It may be a system property for all applications of a JVM, so it also passes beside the URL of a proxy. */
    private static final ConfigurationPropertyName LIBRARY = ConfigurationPropertyName.of(Settings.LIBRARY_PROPERTY);
    private static final List<String> OF_REDIS = List.of("identity", "global-prefix", "node-timeout", "password-file",
            "ca-file", "cert-file", "key-file");

    private final Environment environment;

    public BootProperties(Environment environment) {
        this.environment = environment;
    }

    /** The provider of credentials may be null. */
    public Everlock client(Supplier<RedisCredentials.Provider> credentials) {
        // A misspelt prefix would give this instance other locks.
        refuse(name -> !isKnown(name), "everlock has no such property. Use " + URLS + ", " + API_KEY + ", " + PREFIX
                + " or " + LEASE + ", and with Redis URLs also " + String.join(", ", OF_REDIS)
                + ". For other settings, declare an Everlock bean");
        Everlock.Builder builder = Everlock.builder();
        boolean isDirect = read(URLS, listed -> setUrls(builder, listed), String[].class, new String[0]);
        apply(API_KEY, builder::apiKey, String.class, null);
        apply(PREFIX, text -> setPrefix(builder, text), String.class, null);
        apply(LEASE, text -> setLease(builder, text), String.class, "");
        if (isDirect) {
            setThoseOfRedis(builder.credentials(credentials.get()));
        } else {
            refuse(BootProperties::isOfRedis, "it is only for a Redis URL, but " + URLS + " has a proxy. Remove it, "
                    + "and give the setting to the proxy");
        }
        return builder.build();
    }

    /** Returns whether they are URLs of Redis. */
    private static boolean setUrls(Everlock.Builder builder, String[] listed) {
        // A comma at the end leaves an empty item.
        String[] urls = Stream.of(listed).filter(url -> !url.isBlank()).toArray(String[]::new);
        Arguments.require(urls.length > 0,
                "it is empty: " + Arguments.GIVE_URL + ". If the application uses no lock, remove the property");
        boolean isDirect = Settings.isRedisUrl(urls[0]);
        // Spring Boot also splits at the commas in a password, and between the hosts of one URL.
        List<String> all = List.of(listed);
        List<String> inner = all.subList(all.indexOf(urls[0]), all.lastIndexOf(urls[urls.length - 1]) + 1);
        builder.urls(isDirect ? new String[] {String.join(",", inner)} : urls);
        return isDirect;
    }

    private void setThoseOfRedis(Everlock.Builder builder) {
        builder.identity(optional("identity", text -> text))
                .nodeTimeout(optional("node-timeout", BootProperties::time))
                .passwordFile(optional("password-file", Path::of))
                .caFile(optional("ca-file", Path::of))
                .clientCertificate(optional("cert-file", Path::of), optional("key-file", Path::of))
                .nativeLibrary(optional("native-library", Path::of));
        // An empty value may come from a template, and must not change all keys.
        builder.globalPrefix(optional("global-prefix", text -> text.equals(":none") ? "" : text));
    }

    /** Returns null if the property is missing or blank. */
    private <T> T optional(String name, Function<String, T> parse) {
        return read(ROOT.append(name), text -> text.isBlank() ? null : parse.apply(text), String.class, "");
    }

    private static Duration time(String text) {
        return Arguments.time(text).orElseThrow(() -> new IllegalArgumentException(
                "it gives no time. Write a whole number with the unit ms, s or m, such as 30s"));
    }

    /** Spring Boot follows EVERLOCK_PREFIX, unless the application has changed how it reads variables. */
    private static void setPrefix(Everlock.Builder builder, String text) {
        if (text == null) {
            PrefixRules.requireNoVariable("set " + PREFIX + " to %s, without the quotes");
        }
        try {
            builder.prefix(text);
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException(e.getMessage() + ". The variable EVERLOCK_PREFIX overrides "
                    + "application.properties, and the argument --" + PREFIX + "= overrides both with an empty prefix");
        }
    }

    /** A template may leave the property empty. */
    private static void setLease(Everlock.Builder builder, String text) {
        if (text.isBlank()) {
            return;
        }
        Duration lease = time(text);
        builder.lease(lease);
        if (Arguments.lacksUnit(text) && lease.toSeconds() == 0) {
            Warnings.log("the property %s has no unit, so it means %s ms. If you mean seconds, write %2$ss"
                    .formatted(LEASE, lease.toMillis()));
        }
    }

    private <T> void apply(ConfigurationPropertyName name, Consumer<T> setting, Class<T> type, T byDefault) {
        read(name, value -> {
            setting.accept(value);
            return null;
        }, type, byDefault);
    }

    private <T, R> R read(ConfigurationPropertyName name, Function<T, R> use, Class<T> type, T byDefault) {
        try {
            T value = Binder.get(environment).bind(name.toString(), type).orElse(byDefault);
            // Spring Boot leaves a placeholder as it is if its property is missing.
            Stream<?> texts = value instanceof String[] all ? Stream.of(all) : Stream.ofNullable(value);
            Arguments.require(texts.noneMatch(text -> String.valueOf(text).contains("${")),
                    "it has a placeholder without a value. Set the property or variable that this names");
            return use.apply(value);
        } catch (BindException e) {
            throw wrong(name, "Spring Boot can't read it. Give it plain text, and number a list from 0 without gaps");
        } catch (IllegalArgumentException e) {
            throw wrong(name, e.getMessage());
        }
    }

    /** It spares the variables EVERLOCK_…, which may be for the command or a proxy. */
    private void refuse(Predicate<ConfigurationPropertyName> isWrong, String causeAndRemedy) {
        for (ConfigurationPropertySource source : ConfigurationPropertySources.get(environment)) {
            if (source instanceof IterableConfigurationPropertySource names
                    && !(source.getUnderlyingSource() instanceof SystemEnvironmentPropertySource)) {
                names.stream().filter(ROOT::isAncestorOf).filter(isWrong).findAny().ifPresent(name -> {
                    throw wrong(name, causeAndRemedy);
                });
            }
        }
    }

    private static boolean isKnown(ConfigurationPropertyName name) {
        return List.of(URLS, API_KEY, PREFIX, LEASE).contains(name) || isOfRedis(name)
                || name.equals(LIBRARY) || URLS.isParentOf(name) && name.isNumericIndex(2);
    }

    private static boolean isOfRedis(ConfigurationPropertyName name) {
        return OF_REDIS.stream().map(ROOT::append).anyMatch(name::equals);
    }

    private static IllegalArgumentException wrong(ConfigurationPropertyName name, String causeAndRemedy) {
        return new IllegalArgumentException("the property " + name + " is wrong: " + causeAndRemedy);
    }

    /** Unlike Spring Boot's condition for a property, it also finds a list, and does not read the value. */
    public static final class HasUrls implements Condition {
        @Override
        public boolean matches(ConditionContext context, AnnotatedTypeMetadata metadata) {
            for (ConfigurationPropertySource source : ConfigurationPropertySources.get(context.getEnvironment())) {
                if (source.getConfigurationProperty(URLS) != null
                        || source.containsDescendantOf(URLS) == ConfigurationPropertyState.PRESENT) {
                    return true;
                }
            }
            return false;
        }
    }
}
