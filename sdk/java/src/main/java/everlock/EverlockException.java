package everlock;

/** A request has failed. This class itself stands for a refusal, such as that of a wrong API key. */
public class EverlockException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    /** Creates the exception, for example for a mock to throw. */
    public EverlockException(String message) {
        super(message);
    }
}
