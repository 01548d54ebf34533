package everlock;

import everlock.internal.Arguments;
import everlock.internal.Limits;
import everlock.internal.hold.EarlyReleases;
import everlock.internal.hold.Service;
import everlock.internal.http.Releases;
import everlock.internal.http.Transport;
import everlock.internal.names.Prefix;
import everlock.internal.names.PrefixRules;
import everlock.internal.names.ProcessNote;
import everlock.internal.threads.Entries;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import javax.net.ssl.SSLContext;

/** Takes distributed locks through everlock's proxy. Create one for each process; all threads may share it. */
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
        return ((ProxyService) service).releases();
    }

    Entries entries() {
        return entries;
    }

    EarlyReleases earlyReleases() {
        return earlyReleases;
    }

    /** The settings of a client. */
    public static final class Builder {
        private List<String> urls = List.of();
        private String apiKey = "";
        private String prefix;
        private ProcessNote processNote = ProcessNote.ON;
        private Duration lease;
        private SSLContext sslContext;
        private LockHook onEvent;

        private Builder() {
        }

        /** Proxies or load balancers of one deployment. The client uses one until it fails. */
        public Builder urls(String... values) {
            Arguments.require(values != null, "urls must not be null");
            urls = Arrays.stream(values).map(Arguments::url).toList();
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

        /** Your own certificates for https. */
        public Builder sslContext(SSLContext value) {
            sslContext = value;
            return this;
        }

        /**
         * Creates the client. This sends no request.
         *
         * @throws IllegalArgumentException if the variable {@code EVERLOCK_PREFIX} is set, and {@link #prefix} is not.
         *     The client does not follow the variable, and an empty prefix confirms that you want none
         */
        public Everlock build() {
            Arguments.require(!urls.isEmpty(), "urls is empty: give the URL of a proxy, such as http://127.0.0.1:8080");
            Prefix chosen = Prefix.of(prefix);
            var service = new ProxyService(new Transport(urls, apiKey, sslContext));
            return new Everlock(service, chosen, processNote, lease, onEvent);
        }
    }
}
