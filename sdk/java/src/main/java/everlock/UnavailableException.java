package everlock;

/** No proxy could serve the request. A later one may succeed. */
public final class UnavailableException extends EverlockException {
    private static final long serialVersionUID = 1L;

    UnavailableException(String message) {
        super(message);
    }
}
