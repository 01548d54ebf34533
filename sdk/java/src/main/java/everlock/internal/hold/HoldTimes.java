package everlock.internal.hold;

import everlock.internal.Arguments;
import everlock.internal.Limits;

/** The maximum hold and the time limit of a lock, in milliseconds. A time limit of 0 stands for none. */
public record HoldTimes(long maxHold, long timeLimit) {
    public static final HoldTimes NONE = new HoldTimes(Arguments.FOREVER, 0);

    public HoldTimes {
        Arguments.require(maxHold == Arguments.FOREVER || timeLimit == 0,
                "timeLimit can't be combined with maxHold: remove maxHold");
    }

    public boolean hasTimeLimit() {
        return timeLimit > 0;
    }

    /** Shortens a default lease for a lock of this age, so that it outlasts the maximum hold by 10 s at most. */
    public long withinMaxHold(long lease, long age) {
        return Math.min(lease, Math.max(maxHold - age, 0) + Limits.DEFAULT_LEASE);
    }

    public void requireRoomFor(long minHold) {
        if (hasTimeLimit() && minHold > timeLimit) {
            throw new IllegalArgumentException(
                    "timeLimit is " + timeLimit + " ms, and must be at least minHold, " + minHold + " ms");
        }
    }

    /** Checks a new time limit for a held lock, whose minimum hold lasts for this much longer. */
    public void checkMove(long time, long restOfMinHold) {
        if (new HoldTimes(maxHold, time).timeLimit < restOfMinHold) {
            throw new IllegalArgumentException("timeLimit is " + time + " ms, and must be at least the rest of "
                    + "minHold, " + restOfMinHold + " ms");
        }
    }
}
