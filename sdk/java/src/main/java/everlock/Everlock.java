package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.direct.Settings;
import everlock.internal.hold.EarlyReleases;
import everlock.internal.hold.Service;
import everlock.internal.http.HttpTransport;
import everlock.internal.http.Releases;
import everlock.internal.names.Prefix;
import everlock.internal.names.PrefixRules;
import everlock.internal.names.ProcessNote;
import everlock.internal.threads.Entries;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.stream.Stream;
import javax.net.ssl.SSLContext;

/** Takes distributed locks on Redis, or through everlock's proxy. Create one for each process, for all threads. */
public final class Everlock implements AutoCloseable {
    /** It has no getter, since Spring's use of that would count as a call of an application's mock. */
    final Hooks hooks;
    private final Service service;
    private final Prefix prefix;
    private final ProcessNote processNote;
    /** The lease of each lock that sets none, or null to leave that to the proxy. */
    private final Duration lease;
    private final Entries entries;
    private final EarlyReleases earlyReleases = new EarlyReleases();

    Everlock(Service service, Prefix prefix, ProcessNote processNote, Duration lease, LockHook onEvent) {
        this.hooks = new Hooks(onEvent);
        this.lease = lease;
        this.prefix = prefix;
        this.processNote = processNote;
        this.service = service;
        this.entries = new Entries(service.hasTimers());
    }

    /** Begins the settings of a client. */
    public static Builder builder() {
        return new Builder();
    }

    /** A lock with one holder. With further names, it locks all of them or none. */
    public Lock mutex(String name, String... also) {
        Lock lock = Lock.named(this, name, also);
        return lease == null ? lock : lock.lease(lease);
    }

    /** A lock with this many permits. */
    public Lock semaphore(String name, int permits) {
        return mutex(name).permits(permits);
    }

    /** A lock that readers hold together. */
    public Lock readLock(String name) {
        return mutex(name).shared();
    }

    /** The lock that excludes the readers. It is the mutex of that name. */
    public Lock writeLock(String name) {
        return mutex(name);
    }

    /** The mutex of this name as a reentrant lock. For other settings, use {@link Lock#asThreadLock}. */
    public ThreadLock getLock(String name) {
        return mutex(name).asThreadLock();
    }

    /** The reentrant locks for the readers and the writer of this name. See also {@link Lock#asReadWriteLock}. */
    public ThreadReadWriteLock getReadWriteLock(String name) {
        return mutex(name).asReadWriteLock();
    }

    /** A job that runs once in each period, which says how often your scheduler starts it: every second to 62 days. */
    public ScheduledJob job(String name, Duration period) {
        return ScheduledJob.of(mutex(name), period);
    }

    /** The calls for a mutex that another process releases. */
    public ManualLocks manual() {
        return new ManualLocks(this);
    }

    /**
     * Reads the state of a lock of any kind, and changes nothing. The lock may change before the result arrives, so use
     * {@link Lock#tryAcquire()} to decide who works.
     *
     * @throws UnavailableException if no proxy can tell; it waits for at most ten seconds
     */
    public LockStatus status(String name) throws InterruptedException {
        return service.status(prefix.key("name", name));
    }

    /**
     * Warns of each lock that is still held, and waits some seconds for the clean-up after interrupted acquires. It
     * releases no lock, and ends neither renewals nor waits, since their work may still run.
     *
     * <p>The client's threads and connections end after its last lock. It remains usable, and opens them again for as
     * long as it needs them.
     */
    @Override
    public void close() {
        service.warnOfHeldLocks();
        service.warnOfRunningJobs();
        service.awaitUndos();
        service.closeConnections();
    }

    Service service() {
        return service;
    }

    Prefix prefix() {
        return prefix;
    }

    ProcessNote processNote() {
        return processNote;
    }

    /** Only for tests. */
    Releases releases() {
        return ((RequestService) service).releases();
    }

    Entries entries() {
        return entries;
    }

    EarlyReleases earlyReleases() {
        return earlyReleases;
    }

    /** The settings of a client. */
    public static final class Builder {
        private final Settings ofRedis = new Settings();
        private List<String> urls = List.of();
        private String apiKey = "";
        private String prefix;
        private ProcessNote processNote = ProcessNote.ON;
        private Duration lease;
        private SSLContext sslContext;
        private LockHook onEvent;

        private Builder() {
        }

        /**
         * One URL for each independent Redis server, which needs the jar everlock-native. Or the proxies or load
         * balancers of one deployment, of which the client uses one until it fails.
         */
        public Builder urls(String... values) {
            Arguments.require(values != null, "urls must not be null");
            List<String> all = Arrays.stream(values)
                    .flatMap(url -> Settings.isRedisUrl(url) ? Settings.split(url) : Stream.of(Arguments.url(url)))
                    .toList();
            Arguments.require(all.stream().map(Settings::isRedisUrl).distinct().count() < 2,
                    "urls has URLs of Redis and other ones: give either those of Redis, or those of proxies");
            urls = all;
            return this;
        }

        /** The API key, if the proxies require one; otherwise null. */
        public Builder apiKey(String value) {
            apiKey = value == null ? "" : value.strip();
            Arguments.require(apiKey.matches("[!-~]*"), "apiKey must have only visible ASCII characters");
            return this;
        }

        /**
         * Goes before each name, with a colon: "staging" locks "staging:report". Null and a blank text add nothing. A
         * new prefix changes all locks, so stop the clients with the old one first.
         *
         * @throws IllegalArgumentException if it begins or ends with white space, is in quotes, or has a comment
         */
        public Builder prefix(String value) {
            prefix = value == null ? null
                    : PrefixRules.check(Arguments.text("prefix", value, 0, Limits.MAX_NAME_BYTES - 2));
            return this;
        }

        /**
         * Whether a lock without a {@link Lock#note} names its host and process, as in "web-1 pid 4242". By default it
         * does. With false, a ShedLock job still names its host.
         */
        public Builder processNote(boolean isOn) {
            processNote = isOn ? ProcessNote.ON : ProcessNote.OFF;
            return this;
        }

        /**
         * The {@linkplain Lock#lease lease} of each lock that sets none, such as those of {@link Everlock#getLock}.
         * It must not exceed the maximum lease. It does not apply to ShedLock jobs, whose locks last for their
         * {@code lockAtMostFor}.
         */
        public Builder lease(Duration time) {
            lease = Duration.ofMillis(Arguments.millis("lease", time, Limits.MIN_LEASE));
            return this;
        }

        /** Gets the end of each wait and each hold, for metrics and traces. Null stands for no hook. */
        public Builder onEvent(LockHook hook) {
            onEvent = hook;
            return this;
        }

        /** Your own certificates for https. For Redis, use {@link #caFile} and {@link #clientCertificate}. */
        public Builder sslContext(SSLContext value) {
            sslContext = value;
            return this;
        }

        /**
         * The identity of the API key whose locks this client shares. The default is "anonymous", as on a proxy without
         * keys. This and the following settings are only for Redis URLs, and null stands for their default.
         */
        public Builder identity(String value) {
            ofRedis.set("identity", value);
            return this;
        }

        /** The start of all keys in Redis. The default is "Evermind". With "", a key is the name of its lock. */
        public Builder globalPrefix(String value) {
            Arguments.require(!":none".equals(value),
                    "globalPrefix must be \"\" for keys without a prefix: only the command takes \":none\"");
            ofRedis.set("globalPrefix", value);
            return this;
        }

        /** The time within which each server must answer. The default is 300 ms. */
        public Builder nodeTimeout(Duration time) {
            ofRedis.set("nodeTimeoutMs", time == null ? null : Arguments.millis("nodeTimeout", time, 0));
            return this;
        }

        /** A file with the password of the servers. It is read again for each new connection. */
        public Builder passwordFile(Path file) {
            ofRedis.set("passwordFile", file);
            return this;
        }

        /**
         * For tokens that expire. The provider is called for each new connection and every five seconds, so it should
         * keep a token until that is about to expire. It is not used for a URL with a password.
         */
        public Builder credentials(RedisCredentials.Provider provider) {
            ofRedis.setCredentials(provider);
            return this;
        }

        /** A PEM file with the certificate authorities for rediss://. By default, those of the system count. */
        public Builder caFile(Path file) {
            ofRedis.set("caFile", file);
            return this;
        }

        /** The PEM files with the client's certificate for rediss://, and with its key. */
        public Builder clientCertificate(Path certificate, Path key) {
            Arguments.require((certificate == null) == (key == null), "a client certificate needs both of its files");
            ofRedis.set("certFile", certificate);
            ofRedis.set("keyFile", key);
            return this;
        }

        /**
         * The native library as a file, in place of the one in the jar everlock-native. The default is the system
         * property {@code everlock.native-library}. Only the first client with a Redis URL loads the library.
         */
        public Builder nativeLibrary(Path file) {
            ofRedis.setLibrary(file);
            return this;
        }

        /**
         * Creates the client. This waits for no server. With Redis URLs, the client connects in the background.
         *
         * @throws IllegalStateException if the native library is needed, and can't be loaded
         * @throws IllegalArgumentException if the variable {@code EVERLOCK_PREFIX} is set, and {@link #prefix} is not.
         *     The client does not follow the variable, and an empty prefix confirms that you want none
         */
        public Everlock build() {
            Arguments.require(!urls.isEmpty(), "urls is empty: " + Arguments.GIVE_URL);
            Prefix chosen = Prefix.of(prefix);
            return new Everlock(service(), chosen, processNote, lease, onEvent);
        }

        private Service service() {
            if (!Settings.isRedisUrl(urls.getFirst())) {
                ofRedis.requireNone();
                return new RequestService(new HttpTransport(urls, apiKey, sslContext));
            }
            Arguments.require(sslContext == null, "sslContext is only for proxies: use caFile and clientCertificate");
            return new DirectService(ofRedis.link(urls, apiKey));
        }
    }
}
