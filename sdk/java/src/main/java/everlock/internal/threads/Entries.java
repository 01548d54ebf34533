package everlock.internal.threads;

import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** The entries of all reentrant locks of one client. The lock objects have no state, so any of them finds an entry. */
public final class Entries {
    private static final int FIRST_SWEEP = 1_024;

    private final Map<Entry.Owner, Entry> entries = new ConcurrentHashMap<>();
    private volatile int nextSweep = FIRST_SWEEP;
    /** Null for a client that starts no thread. */
    private final EndedThreads endedThreads;

    public Entries(boolean hasTimers) {
        endedThreads = hasTimers ? new EndedThreads(entries.values()) : null;
    }

    /** The entry of the calling thread, or null. */
    public Entry own(Set<String> keys, Entry.Role role) {
        return entries.get(new Entry.Owner(Thread.currentThread(), keys, role));
    }

    /** The entry of any thread that holds these keys in this role. */
    public Optional<Entry> held(Set<String> keys, Entry.Role role) {
        return Optional.ofNullable(own(keys, role)).filter(Entry::isHeld).or(() -> entries.values().stream()
                .filter(it -> it.owner().role() == role && it.owner().keys().equals(keys) && it.isHeld()).findAny());
    }

    public Entry add(Set<String> keys, Entry.Role role, Tenure tenure) {
        if (entries.size() >= nextSweep) {
            sweep();
        }
        var entry = new Entry(this, new Entry.Owner(Thread.currentThread(), keys, role), tenure);
        entries.put(entry.owner(), entry);
        if (endedThreads != null) {
            endedThreads.watch();
        }
        return entry;
    }

    public void remove(Entry entry) {
        entries.remove(entry.owner(), entry);
    }

    public int size() {
        return entries.size();
    }

    /** An application may let each lock end at its time limit, and never ask for that name again. */
    private void sweep() {
        for (Entry entry : entries.values()) {
            if (entry.owner().role() != Entry.Role.STRICT && !entry.tenure().isValid()) {
                entry.forget();
            }
        }
        nextSweep = Math.max(2 * entries.size(), FIRST_SWEEP);
    }
}
