package everlock;

import everlock.internal.Arguments;

/**
 * The login for a Redis server.
 *
 * @param user null for the user of the URL
 * @param password the password or token
 */
public record RedisCredentials(String user, String password) {
    /** Gives a client tokens that expire. See {@link Everlock.Builder#credentials}. */
    @FunctionalInterface
    public interface Provider {
        /** Returns the present login for the server with this address. It has its own thread, and may block. */
        RedisCredentials forServer(String address) throws Exception;
    }

    /** Refuses a password that is null. */
    public RedisCredentials {
        Arguments.require(password != null, "password must not be null");
    }

    /** A password for the user of the URL. */
    public RedisCredentials(String password) {
        this(null, password);
    }

    /** It hides the password. */
    @Override
    public String toString() {
        return "RedisCredentials[user=" + user + "]";
    }
}
