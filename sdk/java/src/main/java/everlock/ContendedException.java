package everlock;

/** Others held the lock until the wait ended. */
public final class ContendedException extends EverlockException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception, for example for a mock to throw. */
    public ContendedException(String message) {
        super(message);
    }
}
