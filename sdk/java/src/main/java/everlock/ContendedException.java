package everlock;

/** Others held the lock until the wait ended. */
public final class ContendedException extends EverlockException {
    private static final long serialVersionUID = 1L;

    ContendedException(String message) {
        super(message);
    }
}
