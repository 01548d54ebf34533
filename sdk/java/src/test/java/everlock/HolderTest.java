package everlock;

import static java.time.Duration.ZERO;
import static java.time.Duration.ofMinutes;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertLinesMatch;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.List;
import java.util.Optional;
import java.util.regex.Pattern;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** What the exception for a busy lock says of its holder. The patterns leave no room for an owner id. */
class HolderTest {
    private static final String NOTE = "a\nb\u001b[2J\u009b\u202e<b>\"ü\"</b>";
    private static final String QUOTED = Pattern.quote("\"a\\nb\\u001b[2J\\u009b\\u202e<b>\\\"ü\\\"</b>\"");

    @InBothModes
    void theExceptionNamesTheHolderButNotItsOwnerId(Mode mode) throws Exception {
        try (var servers = new Servers(1)) {
            for (Everlock locks : List.of(new FakeEverlock().client(), servers.gateway(mode).client())) {
                Held held = locks.mutex(NOTE).lease(ofMinutes(1)).note(NOTE).acquire();
                ContendedException busy = refusal(locks.mutex(NOTE));
                assertEquals(Optional.of(NOTE), busy.holder());
                assertLinesMatch(List.of(QUOTED + ": the lock is held by " + QUOTED + ": its lease ends in \\d{4,5} ms "
                        + "at the latest, unless it is renewed \\(contended\\)"), List.of(busy.getMessage()));
                held.close();

                held = locks.readLock("a").note("reader").acquire();
                assertEquals(Optional.empty(), refusal(locks.mutex("a")).holder());
                held.close();

                held = locks.semaphore("pool", 2).take(2).note("both").acquire();
                assertEquals(Optional.of("both"), refusal(locks.semaphore("pool", 2)).holder());
                assertEquals(Optional.empty(), refusal(locks.mutex("pool")).holder());
                held.close();

                held = locks.mutex("b").note("").acquire();
                busy = refusal(locks.mutex("b"));
                assertEquals(Optional.empty(), busy.holder());
                assertFalse(busy.getMessage().matches("(?s).*\\p{XDigit}{12}.*"), busy.getMessage());
                held.close();
            }
        }
    }

    @InBothModes
    @Execution(ExecutionMode.SAME_THREAD)
    void aNameAndANoteStayTextInTheLogAndInOtherExceptions(Mode mode) throws Exception {
        try (var servers = new Servers(1); var warnings = LoggedWarnings.about("[2J")) {
            Everlock locks = servers.gateway(mode).builder().onEvent(event ->
                    event.holder().ifPresent(holder -> {
                        throw new IllegalStateException(holder);
                    })).build();
            Held held = locks.mutex(NOTE).note(NOTE).acquire();
            refusal(locks.mutex(NOTE));
            locks.close();
            held.close();
            String bare = Pattern.quote("a\\nb\\u001b[2J\\u009b\\u202e<b>\"ü\"</b>");
            assertLinesMatch(List.of(
                    QUOTED + ": the hook has failed for the event refused: [\\w.]+: " + bare + " at \\S+",
                    QUOTED + " of " + QUOTED + ": the client is closed[a-zA-Z,. ]+"), warnings.lines);
            String message = assertThrows(IllegalMonitorStateException.class, locks.getLock(NOTE)::unlock).getMessage();
            assertLinesMatch(List.of("\\[" + bare + "]: this thread does not hold the lock"), List.of(message));
        }
    }

    private static ContendedException refusal(Lock lock) {
        return assertThrows(ContendedException.class, () -> lock.acquire(ZERO));
    }
}
