package everlock;

/** A request has failed. This class itself stands for a refusal, such as that of a wrong API key. */
public class EverlockException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    private final String code;

    /** Creates the exception, for example for a mock to throw. */
    public EverlockException(String message) {
        this(message, "unavailable");
    }

    EverlockException(String message, String code) {
        super(message);
        this.code = code;
    }

    /** For a refused wait: the code of the HTTP API, or "unavailable" if no proxy has answered. */
    final String code() {
        return code;
    }
}
