package everlock;

import everlock.internal.Quotes;
import everlock.internal.Warnings;
import java.util.List;
import java.util.stream.Stream;

/** Calls the hooks of one client, so that they change no result. */
final class Hooks {
    /** It is set while a hook runs. One that takes a lock would otherwise call itself without end. */
    private static final ThreadLocal<Boolean> IS_RUNNING = new ThreadLocal<>();

    private final List<LockHook> own;
    private volatile List<LockHook> all;

    /** Takes null for none. */
    Hooks(LockHook own) {
        this.own = Stream.ofNullable(own).toList();
        this.all = this.own;
    }

    /** Replaces the hooks that Spring has added to that of the builder. */
    void setBeans(List<LockHook> beans) {
        all = Stream.concat(own.stream(), beans.stream()).distinct().toList();
    }

    /** Whether a wait that begins now in this thread has events. */
    boolean wantEvents() {
        return !all.isEmpty() && IS_RUNNING.get() == null;
    }

    void call(LockEvent event) {
        Boolean wasRunning = IS_RUNNING.get();
        // A hook that waits for something would take the caller's interruption.
        boolean interrupted = Thread.interrupted();
        IS_RUNNING.set(true);
        try {
            all.forEach(hook -> call(hook, event));
        } finally {
            IS_RUNNING.set(wasRunning);
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** An {@link Error} after a grant would also leave a lock that is renewed, and that nobody can release. */
    private static void call(LockHook hook, LockEvent event) {
        try {
            hook.onEvent(event);
        } catch (Throwable e) {
            String place = Stream.of(e.getStackTrace()).findFirst().map(frame -> " at " + frame).orElse("");
            Warnings.log(Quotes.around(event.name()) + ": the hook has failed for the event " + event.kind() + ": "
                    + e + place);
            // Other languages of the JVM have no checked exceptions.
            if (e instanceof InterruptedException) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
