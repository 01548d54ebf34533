package everlock;

/** The lock ended before its release, so another holder may have worked at the same time. */
public final class LockLostException extends EverlockException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception, for example for a mock to throw. */
    public LockLostException(String message) {
        super(message);
    }
}
