package everlock;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Collects the warnings that contain a name, since all tests share the logger. */
final class LoggedWarnings extends Handler implements AutoCloseable {
    private static final Logger LOGGER = Logger.getLogger("everlock");

    final List<String> lines = new CopyOnWriteArrayList<>();
    private final String name;

    private LoggedWarnings(String name) {
        this.name = name;
    }

    static LoggedWarnings about(String name) {
        var warnings = new LoggedWarnings(name);
        LOGGER.addHandler(warnings);
        return warnings;
    }

    @Override
    public void publish(LogRecord line) {
        if (line.getMessage().contains(name)) {
            lines.add(line.getMessage());
        }
    }

    @Override
    public void flush() {
    }

    @Override
    public void close() {
        LOGGER.removeHandler(this);
    }
}
