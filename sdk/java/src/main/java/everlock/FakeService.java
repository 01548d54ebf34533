package everlock;

import com.google.gson.JsonArray;
import com.google.gson.JsonObject;
import everlock.internal.Arguments;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.Quotes;
import everlock.internal.hold.HeldLocks;
import everlock.internal.hold.HoldTimes;
import everlock.internal.hold.Holders;
import everlock.internal.hold.Holding;
import everlock.internal.hold.JobHolding;
import everlock.internal.hold.ManualCalls;
import everlock.internal.hold.RunEnd;
import everlock.internal.hold.Service;
import everlock.internal.hold.TimeLimit;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/**
 * The table of locks behind a {@link FakeEverlock}. Times are in milliseconds.
 *
 * <p>Its monitor guards all state, also that of the grants. Methods that cause a loss return the application's actions,
 * so that these run outside the monitor.
 */
final class FakeService implements Service {
    /** Real tokens are about the microseconds since 1970, and have gaps. */
    private static final long FIRST_TOKEN = 1_800_000_000_000_000L;
    private static final long TOKEN_GAP = 64;

    /** The requests that wait, the oldest first. */
    private final List<FakeRequest> waiters = new ArrayList<>();
    /** The locks that are held or kept for a minimum, the oldest first. */
    private final List<Grant> grants = new ArrayList<>();
    private final Set<String> busy = new HashSet<>();
    private final Holders holders = new Holders();
    private final HeldLocks heldLocks = new HeldLocks();
    private final FakeRuns runs = new FakeRuns();
    private boolean isUnavailable;
    private long now;
    private long nextToken = FIRST_TOKEN;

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
        return loseAll(held, grant -> "the test has ended it");
    }

    synchronized List<Runnable> advance(long time) {
        now += time;
        return loseAll(grants.stream().filter(grant -> now >= grant.validUntil).toList(), Grant::whyOver);
    }

    @Override
    public Grant acquire(JsonObject request, long wait, HoldTimes times) throws InterruptedException {
        try (var waiter = new Waiter(new FakeRequest(request, times), wait)) {
            return waiter.await();
        }
    }

    @Override
    public Holding acquireUninterruptibly(JsonObject request, long wait, HoldTimes times) {
        boolean interrupted = false;
        try (var waiter = new Waiter(new FakeRequest(request, times), wait)) {
            while (true) {
                try {
                    return waiter.await();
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
        Grant grant = acquire(request, 0, HoldTimes.NONE);
        heldLocks.remove(grant);
        grant.extend(Json.number(request, "minHold"));
        return grant;
    }

    @Override
    public synchronized long nanos() {
        return now * 1_000_000;
    }

    @Override
    public boolean hasTimers() {
        return false;
    }

    @Override
    public ManualCalls manual() {
        return new Manual();
    }

    @Override
    public synchronized LockStatus status(String name) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        requireAvailable(name);
        List<Grant> held = grantsOf(Set.of(name));
        boolean isMutex = !held.isEmpty() && held.get(0).request.isMutex();
        JsonObject status = isMutex ? held.get(0).describe() : new JsonObject();
        status.addProperty("locked", isMutex || busy.contains(name));
        List<FakeRequest> waiting = waiters.stream().filter(request -> request.names().contains(name)).toList();
        status.addProperty("queueLength", waiting.stream().filter(FakeRequest::isFifo).count());
        if (!isMutex && !held.isEmpty()) {
            status.addProperty("writersWaiting", waiting.stream().anyMatch(FakeRequest::isMutex) ? 1 : 0);
            var sharing = new JsonArray();
            held.forEach(grant -> sharing.add(grant.describe()));
            status.add("holders", sharing);
        }
        runs.describe(name, status, now);
        return new LockStatus(status);
    }

    @Override
    public void warnOfHeldLocks() {
        heldLocks.warnOfAll();
    }

    private List<Runnable> loseAll(List<Grant> lost, Function<Grant, String> reason) {
        var actions = new ArrayList<Runnable>();
        lost.forEach(grant -> actions.addAll(grant.lose(reason.apply(grant))));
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

    /** Names the first holder that has a note. Like a proxy, it tells a mutex of no reader or permit. */
    private static ContendedException contended(FakeRequest request, List<Grant> others) {
        String name = Json.text(request.fields(), "key");
        return others.stream().filter(other -> !other.note().isEmpty())
                .filter(other -> !request.isMutex() || other.request.isMutex()).findFirst()
                .map(other -> ContendedException.heldBy(name, other.note(), other.stays()))
                .orElseGet(() -> new ContendedException(Quotes.around(name) + ": the lock is busy"));
    }

    private static boolean fits(FakeRequest request, List<Grant> others) {
        long needed = request.take() + others.stream().mapToLong(other -> other.request.take()).sum();
        return others.stream().allMatch(other -> needed <= Math.min(request.capacity(), other.request.capacity()));
    }

    private static List<Integer> freePermits(FakeRequest request, List<Grant> others) {
        Set<Integer> taken = others.stream().flatMap(other -> other.numbers.stream()).collect(Collectors.toSet());
        return IntStream.rangeClosed(1, (int) request.capacity()).filter(number -> !taken.contains(number))
                .limit(request.take()).boxed().toList();
    }

    /** A manual lock is a grant whose validity only an extension moves, and which no thread has. */
    private final class Manual implements ManualCalls {
        @Override
        public ManualGrant acquire(JsonObject request, long wait) throws InterruptedException {
            try (var waiter = new Waiter(new FakeRequest(request, HoldTimes.NONE), wait)) {
                waiter.isManual = true;
                long token = waiter.await().token();
                return new ManualGrant(Json.text(request, "uuid"), token, Json.number(request, "lease"));
            }
        }

        @Override
        public long extend(JsonObject fields) throws InterruptedException {
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            long lease = new FakeRequest(fields, HoldTimes.NONE).lease();
            synchronized (FakeService.this) {
                Grant grant = owned(fields);
                grant.validUntil = Math.max(grant.validUntil, now + lease);
                return grant.validUntil - now;
            }
        }

        @Override
        public void release(JsonObject fields) {
            synchronized (FakeService.this) {
                owned(fields).unlock(0);
            }
        }

        private Grant owned(JsonObject fields) {
            requireAvailable(Json.text(fields, "key"));
            return grantsOf(Json.names(fields)).stream()
                    .filter(grant -> grant.request.fields().get("uuid").equals(fields.get("uuid"))).findAny()
                    .orElseThrow(() -> LockLostException.of(fields, "this owner does not hold the lock"));
        }
    }

    /** A request from its arrival to its result. */
    private final class Waiter implements AutoCloseable {
        private final FakeRequest request;
        private final long limit;
        private final Thread thread = Thread.currentThread();
        private final Moment realStart = Moment.now();
        private final long closings = heldLocks.closings();
        private final long start;
        private boolean isManual;
        private boolean hasStoodBy;

        Waiter(FakeRequest request, long limit) {
            this.request = request;
            this.limit = limit;
            synchronized (FakeService.this) {
                start = grantsOf(request.names()).stream().map(other -> other.awaitedUntil.getOrDefault(thread, now))
                        .reduce(now, Math::max);
                waiters.add(request);
            }
        }

        Grant await() throws InterruptedException {
            while (!Thread.interrupted()) {
                List<Runnable> actions;
                synchronized (FakeService.this) {
                    requireAvailable(Json.text(request.fields(), "key"));
                    List<Grant> others = grantsOf(request.names());
                    boolean hasTry = hasStoodBy ? runs.mayRepeat(request.fields(), now)
                            : !runs.isUsedUp(request.fields(), now);
                    if (hasTry && !isBusy() && hasTurn(!others.isEmpty()) && fits(request, others)) {
                        var grant = new Grant(request, freePermits(request, others));
                        grants.add(grant);
                        if (isManual) {
                            grant.isManual = true;
                            grant.validUntil = now + request.lease();
                        } else {
                            holders.add(grant, request.fields());
                            heldLocks.add(grant, request.fields(), closings);
                        }
                        return grant;
                    }
                    actions = Json.number(request.fields(), "period") > 0 ? standBy(others) : passTime(others);
                }
                actions.forEach(Runnable::run);
            }
            throw new InterruptedException();
        }

        @Override
        public void close() {
            synchronized (FakeService.this) {
                // The generated equals of a record would leave the class loader in a cache of the JDK.
                waiters.removeIf(other -> other == request);
                FakeService.this.notifyAll();
            }
        }

        private boolean isBusy() {
            return !Collections.disjoint(busy, request.names());
        }

        private boolean hasTurn(boolean isHeld) {
            return waiters.stream().takeWhile(other -> other != request)
                    .noneMatch(other -> other.precedes(request, isHeld));
        }

        /** A scheduled job waits only for a run that it may repeat. */
        private List<Runnable> standBy(List<Grant> others) throws InterruptedException {
            if (!runs.standsBy(request.fields(), now)) {
                throw contended(request, others);
            }
            hasStoodBy = true;
            holders.warnIfNested(request.fields(), Thread.currentThread());
            FakeService.this.wait();
            return List.of();
        }

        /** A wait with a limit spends real time only on a holder that may still release the lock. */
        private List<Runnable> passTime(List<Grant> others) throws InterruptedException {
            boolean hasLimit = limit != Arguments.FOREVER;
            long deadline = start + limit;
            long reached = Math.max(start + realStart.elapsed(), now);
            long firstEnd = others.stream().mapToLong(Grant::end).min().orElse(Long.MAX_VALUE);
            boolean isInVain = isBusy() || others.stream().anyMatch(other -> other.isOver() && other.end() > deadline);
            if (hasLimit && isInVain || reached >= deadline && firstEnd > deadline) {
                others.forEach(other -> other.awaitedUntil.put(thread, deadline));
                throw contended(request, others);
            }
            if (firstEnd <= reached || hasLimit && !others.isEmpty() && others.stream().allMatch(Grant::isOver)) {
                return advance(firstEnd - now);
            }
            holders.warnIfNested(request.fields(), Thread.currentThread());
            FakeService.this.wait(Math.min(firstEnd, deadline) - reached);
            return List.of();
        }
    }

    /** One acquisition. It stays in the table until it is over and its minimum has passed. */
    private final class Grant implements Holding, JobHolding {
        private final FakeRequest request;
        private final Set<String> names;
        private final List<Integer> numbers;
        private final Map<String, Long> tokens = new HashMap<>();
        private final long since = now;
        private final List<Runnable> actions = new ArrayList<>();
        /** The end of each thread's last wait in vain. Its waits add up, while those of several threads overlap. */
        private final Map<Thread, Long> awaitedUntil = new HashMap<>();
        private long validUntil;
        private long keptUntil;
        private String loss;
        private boolean isClosed;
        private boolean isManual;
        private boolean hasTimeLimit;
        private RunEnd runEnd = RunEnd.UNKNOWN;

        Grant(FakeRequest request, List<Integer> numbers) {
            this.request = request;
            this.names = request.names();
            this.numbers = numbers;
            for (String name : names) {
                tokens.put(name, nextToken);
                nextToken += TOKEN_GAP;
            }
            hasTimeLimit = request.times().hasTimeLimit();
            validUntil = since + request.lasts();
            keptUntil = since + Math.max(Json.number(request.fields(), "minHold"), runs.begin(request.fields(), now));
        }

        @Override
        public long token() {
            return tokens.get(Json.text(request.fields(), "key"));
        }

        @Override
        public Map<String, Long> tokens() {
            return Map.copyOf(tokens);
        }

        @Override
        public List<Integer> permits() {
            return request.fields().has("permits") ? numbers : List.of();
        }

        @Override
        public long left() {
            synchronized (FakeService.this) {
                return isOver() ? 0 : Math.min(isManual ? Long.MAX_VALUE : request.lease(), validUntil - now);
            }
        }

        @Override
        public void setTimeLimit(long time) {
            synchronized (FakeService.this) {
                request.times().checkMove(time, since + Json.number(request.fields(), "minHold") - now);
                if (isOver()) {
                    throw loss != null ? LockLostException.of(request.fields(), loss)
                            : new IllegalStateException(Quotes.key(request.fields()) + ": the lock is released");
                }
                validUntil = now + Math.max(time, left());
                hasTimeLimit = true;
                FakeService.this.notifyAll();
                if (isUnavailable) {
                    String why = "the test has made the service unavailable";
                    throw new UnavailableException(TimeLimit.unconfirmed(request.fields(), why));
                }
            }
        }

        @Override
        public long untilTimeLimit() {
            synchronized (FakeService.this) {
                return hasTimeLimit ? Math.max(validUntil - now, 0) : Arguments.FOREVER;
            }
        }

        @Override
        public LockLostException loss() {
            synchronized (FakeService.this) {
                return loss == null ? null : LockLostException.of(request.fields(), loss);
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
        public void setOutcome(String outcome) {
            synchronized (FakeService.this) {
                runEnd = new RunEnd(outcome, null);
            }
        }

        @Override
        public void close() {
            synchronized (FakeService.this) {
                boolean wasClosed = isClosed;
                unlock(keptUntil - since);
                if (loss != null && !wasClosed) {
                    throw LockLostException.of(request.fields(), loss);
                }
            }
        }

        @Override
        public boolean isLost() {
            return loss() != null;
        }

        @Override
        public long age() {
            synchronized (FakeService.this) {
                return now - since;
            }
        }

        @Override
        public boolean extend(long most) {
            Arguments.require(most <= Job.LONGEST_MINIMUM, "lockAtMostFor must be at most 31 days");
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
                keptUntil = since + Math.max(least, runs.end(request.fields(), runEnd, now));
                holders.remove(this);
                heldLocks.remove(this);
                removeEnded();
            }
        }

        /** When time next changes this grant. */
        private long end() {
            return isOver() ? keptUntil : validUntil;
        }

        private String whyOver() {
            return hasTimeLimit ? TimeLimit.REACHED : "maxHold is over";
        }

        private boolean isOver() {
            return isClosed || loss != null;
        }

        private List<Runnable> lose(String reason) {
            if (isOver()) {
                return List.of();
            }
            loss = reason;
            runs.end(request.fields(), now >= validUntil ? RunEnd.HELD_TOO_LONG : RunEnd.LOST, now);
            holders.remove(this);
            heldLocks.remove(this);
            return actions;
        }

        private String note() {
            return Json.note(request.fields());
        }

        /** How long the lock stays without a renewal. */
        private long stays() {
            return Math.max(left(), keptUntil - now);
        }

        private JsonObject describe() {
            var fields = new JsonObject();
            fields.addProperty("note", note());
            fields.addProperty("heldFor", age());
            fields.addProperty("remaining", stays());
            fields.addProperty("finished", isClosed);
            var permits = new JsonArray();
            numbers.forEach(permits::add);
            fields.add("permitNumbers", permits);
            return fields;
        }
    }
}
