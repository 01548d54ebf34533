package everlock.internal.names;

import static java.nio.charset.StandardCharsets.UTF_8;

import everlock.internal.Limits;
import java.io.BufferedReader;
import java.io.FileReader;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.CharBuffer;
import java.util.Objects;

/** Whether the locks of a client name their process in their note, as in "web-1 pid 4242". */
public enum ProcessNote {
    OFF,
    ON;

    private static final String OWN = ofThisProcess();

    /** The note of a lock for which the caller gives none. */
    public String ofLock() {
        return this == OFF ? "" : OWN;
    }

    /** The note of a job, with the host as ShedLock knows it. */
    public String ofJob(String host) {
        return this == ON ? text(host, ProcessHandle.current().pid()) : host;
    }

    /** Shortens only the host, and leaves no part of a character. */
    public static String text(String host, long pid) {
        String end = " pid " + pid;
        var name = CharBuffer.wrap(host.isEmpty() ? "unknown" : host);
        UTF_8.newEncoder().encode(name, ByteBuffer.allocate(Limits.MAX_NOTE_BYTES - end.length()), true);
        return name.flip() + end;
    }

    private static String ofThisProcess() {
        try {
            return text(Objects.toString(host(), ""), ProcessHandle.current().pid());
        } catch (UnsupportedOperationException e) {
            return "";
        }
    }

    /** Null if it is unknown. {@code InetAddress.getLocalHost} would wait for DNS. */
    private static String host() {
        try (var file = new BufferedReader(new FileReader("/proc/sys/kernel/hostname", UTF_8))) {
            return file.readLine();
        } catch (IOException e) {
            return Objects.toString(System.getenv("HOSTNAME"), System.getenv("COMPUTERNAME"));
        }
    }
}
