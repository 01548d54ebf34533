package everlock;

/** The lock ended before its release, so another holder may have worked at the same time. */
public final class LockLostException extends EverlockException {
    private static final long serialVersionUID = 1L;

    LockLostException(String message) {
        super(message);
    }
}
