package everlock;

/** No proxy, or no quorum of the Redis servers, could serve the request. A later one may succeed. */
public final class UnavailableException extends EverlockException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception, for example for a mock to throw. */
    public UnavailableException(String message) {
        super(message);
    }

    UnavailableException(String message, String code) {
        super(message, code);
    }
}
