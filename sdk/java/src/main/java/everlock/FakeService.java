package everlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/**
 * The table of locks behind a {@link FakeEverlock}. Times are in milliseconds.
 *
 * <p>Its monitor guards all state, also that of the grants. Methods that cause a loss return the application's actions,
 * so that these run outside the monitor.
 */
final class FakeService implements Service {
    /** The locks that are held or kept for a minimum, the oldest first. */
    private final List<Grant> grants = new ArrayList<>();
    private final Set<String> busy = new HashSet<>();
    private final Holders holders = new Holders();
    private boolean isUnavailable;
    private long now;
    private long lastToken;

    synchronized void setBusy(String name, boolean isBusy) {
        if (isBusy) {
            busy.add(name);
        } else {
            busy.remove(name);
        }
        notifyAll();
    }

    synchronized void setUnavailable(boolean value) {
        isUnavailable = value;
        notifyAll();
    }

    synchronized List<Runnable> lose(String name) {
        List<Grant> held = grantsOf(Set.of(name));
        if (held.isEmpty()) {
            throw new IllegalStateException("\"" + name + "\" is not held: call lose while your code has the lock");
        }
        grants.removeAll(held);
        return loseAll(held, "the test has ended it");
    }

    synchronized List<Runnable> advance(long time) {
        now += time;
        return loseAll(grants.stream().filter(grant -> now >= grant.validUntil).toList(), "maxHold is over");
    }

    @Override
    public synchronized Grant acquire(JsonObject request, long wait, long maxHold) throws InterruptedException {
        Set<String> names = Json.names(request);
        Moment realStart = Moment.now();
        long start = now;
        while (!Thread.interrupted()) {
            requireAvailable(Json.text(request, "key"));
            boolean isBusy = !Collections.disjoint(busy, names);
            List<Grant> others = grantsOf(names);
            if (!isBusy && fits(request, others)) {
                var grant = new Grant(request, freePermits(request, others), maxHold);
                grants.add(grant);
                holders.add(grant);
                return grant;
            }
            // Real time is spent only on a holder that may still release the lock.
            boolean needsTheTest = isBusy || others.stream().anyMatch(Grant::isOver);
            long left = wait - Math.max(realStart.elapsed(), now - start);
            if (left <= 0 || needsTheTest && wait != Arguments.FOREVER) {
                throw new ContendedException(request.get("key") + ": the lock is busy");
            }
            holders.warnIfNested(request);
            wait(left);
        }
        throw new InterruptedException();
    }

    @Override
    public Holding acquireUninterruptibly(JsonObject request, long wait, long maxHold) {
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return acquire(request, wait, maxHold);
                } catch (InterruptedException e) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    @Override
    public synchronized JobHolding acquireJob(JsonObject request) throws InterruptedException {
        Grant grant = acquire(request, 0, Arguments.FOREVER);
        grant.extend(Json.number(request, "minHold"));
        return grant;
    }

    @Override
    public synchronized LockStatus status(String name) {
        requireAvailable(name);
        List<Grant> held = grantsOf(Set.of(name));
        boolean isMutex = !held.isEmpty() && capacity(held.get(0).request) == 0;
        JsonObject status = isMutex ? held.get(0).describe() : new JsonObject();
        status.addProperty("locked", isMutex || busy.contains(name));
        if (!isMutex) {
            var sharing = new JsonArray();
            held.forEach(grant -> sharing.add(grant.describe()));
            status.add("holders", sharing);
        }
        return new LockStatus(status);
    }

    private List<Runnable> loseAll(List<Grant> lost, String reason) {
        var actions = new ArrayList<Runnable>();
        lost.forEach(grant -> actions.addAll(grant.lose(reason)));
        removeEnded();
        return actions;
    }

    private void removeEnded() {
        grants.removeIf(grant -> grant.isOver() && now >= grant.keptUntil);
        notifyAll();
    }

    private void requireAvailable(String name) {
        if (isUnavailable) {
            throw new UnavailableException("\"" + name + "\": the test has made the service unavailable");
        }
    }

    private List<Grant> grantsOf(Set<String> names) {
        return grants.stream().filter(grant -> !Collections.disjoint(grant.names, names)).toList();
    }

    /** The number of permits that a request allows. A mutex shares its name with nobody, and has none. */
    private static long capacity(JsonObject request) {
        return request.has("shared") ? Lock.MAX_PERMITS : Json.number(request, "permits");
    }

    private static long take(JsonObject request) {
        return Math.max(Json.number(request, "take"), 1);
    }

    private static boolean fits(JsonObject request, List<Grant> others) {
        long needed = take(request) + others.stream().mapToLong(other -> take(other.request)).sum();
        return others.stream().allMatch(other -> needed <= Math.min(capacity(request), capacity(other.request)));
    }

    private static List<Integer> freePermits(JsonObject request, List<Grant> others) {
        Set<Integer> taken = others.stream().flatMap(other -> other.numbers.stream()).collect(Collectors.toSet());
        return IntStream.rangeClosed(1, (int) capacity(request)).filter(number -> !taken.contains(number))
                .limit(take(request)).boxed().toList();
    }

    /** One acquisition. It stays in the table until it is over and its minimum has passed. */
    private final class Grant implements Holding, JobHolding {
        private final JsonObject request;
        private final Set<String> names;
        private final List<Integer> numbers;
        private final long lease;
        private final long token = ++lastToken;
        private final long since = now;
        private final List<Runnable> actions = new ArrayList<>();
        private long validUntil;
        private long keptUntil;
        private String loss;
        private boolean isClosed;

        Grant(JsonObject request, List<Integer> numbers, long maxHold) {
            this.request = request;
            this.names = Json.names(request);
            this.numbers = numbers;
            lease = request.has("lease") ? Json.number(request, "lease") : Lock.DEFAULT_LEASE;
            validUntil = since + maxHold + lease;
            keptUntil = since + Json.number(request, "minHold");
        }

        @Override
        public long token() {
            return token;
        }

        @Override
        public Map<String, Long> tokens() {
            return names.stream().collect(Collectors.toUnmodifiableMap(name -> name, name -> token));
        }

        @Override
        public List<Integer> permits() {
            return request.has("permits") ? numbers : List.of();
        }

        @Override
        public long left() {
            synchronized (FakeService.this) {
                return isOver() ? 0 : Math.min(lease, validUntil - now);
            }
        }

        @Override
        public void onLost(Runnable action) {
            synchronized (FakeService.this) {
                if (loss == null) {
                    actions.add(action);
                    return;
                }
            }
            action.run();
        }

        @Override
        public void close() {
            synchronized (FakeService.this) {
                boolean wasClosed = isClosed;
                unlock(keptUntil - since);
                if (loss != null && !wasClosed) {
                    throw new LockLostException(request.get("key") + ": the lock is lost: " + loss);
                }
            }
        }

        @Override
        public long age() {
            synchronized (FakeService.this) {
                return now - since;
            }
        }

        @Override
        public boolean extend(long most) {
            synchronized (FakeService.this) {
                validUntil = now + most;
                keptUntil = validUntil;
                return !isOver();
            }
        }

        @Override
        public void unlock(long least) {
            synchronized (FakeService.this) {
                isClosed = true;
                keptUntil = since + least;
                holders.remove(this);
                removeEnded();
            }
        }

        private boolean isOver() {
            return isClosed || loss != null;
        }

        private List<Runnable> lose(String reason) {
            if (isOver()) {
                return List.of();
            }
            loss = reason;
            holders.remove(this);
            return actions;
        }

        private JsonObject describe() {
            var fields = new JsonObject();
            fields.addProperty("note", Json.note(request));
            fields.addProperty("heldFor", age());
            fields.addProperty("remaining", Math.max(left(), keptUntil - now));
            fields.addProperty("finished", isClosed);
            var permits = new JsonArray();
            numbers.forEach(permits::add);
            fields.add("permitNumbers", permits);
            return fields;
        }
    }
}
