package everlock;

import everlock.internal.Quotes;
import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/** The end of a wait or of a hold, for a {@link LockHook}. */
public final class LockEvent {
    private final String kind;
    private final String name;
    private final Duration duration;
    private final long token;
    /** Null unless the wait was refused. */
    private final EverlockException refusal;

    LockEvent(String kind, String name, Duration duration, long token, EverlockException refusal) {
        this.kind = kind;
        this.name = name;
        this.duration = duration;
        this.token = token;
        this.refusal = refusal;
    }

    /** "acquired" or "refused" after a wait, and "released" or "lost" after a hold. Later releases may add kinds. */
    public String kind() {
        return kind;
    }

    /** The name of the lock, without the client's prefix. For a mutex with several, it is the first one. */
    public String name() {
        return name;
    }

    /** The time of that wait or hold. */
    public Duration duration() {
        return duration;
    }

    /** The code of a refusal, such as "contended" or "unavailable". It is empty for other kinds. */
    public Optional<String> reason() {
        return Optional.ofNullable(refusal).map(EverlockException::code);
    }

    /** The fencing token. It is empty after a refusal. */
    public OptionalLong token() {
        return refusal == null ? OptionalLong.of(token) : OptionalLong.empty();
    }

    /** After a refusal, the {@linkplain ContendedException#holder note of a holder} if it is known. */
    public Optional<String> holder() {
        return refusal instanceof ContendedException contended ? contended.holder() : Optional.empty();
    }

    @Override
    public String toString() {
        return Quotes.around(name) + ": " + kind + " after " + duration.toMillis() + " ms"
                + reason().map(code -> " (" + code + ")").orElse("")
                + holder().map(note -> ", held by " + Quotes.around(note)).orElse("");
    }
}
