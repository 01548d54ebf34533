package everlock;

import com.google.gson.JsonObject;
import everlock.internal.Json;
import everlock.internal.Moment;
import everlock.internal.hold.HeldLocks;
import everlock.internal.hold.HoldTimes;
import everlock.internal.hold.Holders;
import everlock.internal.hold.Holding;
import everlock.internal.hold.JobHolding;
import everlock.internal.hold.ManualCalls;
import everlock.internal.hold.Service;
import everlock.internal.http.Releases;
import everlock.internal.http.Reply;
import everlock.internal.http.Transport;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Gets locks with the requests of the HTTP API, and has the state that all locks of one client share. */
final class RequestService implements Service {
    private final Transport transport;
    private final Releases releases;
    private final Holders holders = new Holders();
    private final HeldLocks heldLocks = new HeldLocks();
    private final ManualCalls manual = new ManualRequests(this);
    private final Set<Job> runningJobs = ConcurrentHashMap.newKeySet();

    RequestService(Transport transport) {
        this.transport = transport;
        this.releases = new Releases(transport);
    }

    @Override
    public Holding acquire(JsonObject request, long wait, HoldTimes times) throws InterruptedException {
        long closings = heldLocks.closings();
        Reply grant = new Acquisition(this, request, wait).within(times).run();
        return RenewedLock.begin(this, request, grant, times, closings);
    }

    @Override
    public Holding acquireUninterruptibly(JsonObject request, long wait, HoldTimes times) {
        long closings = heldLocks.closings();
        Reply grant = new Acquisition(this, request, wait).within(times).runUninterruptibly();
        return RenewedLock.begin(this, request, grant, times, closings);
    }

    @Override
    public JobHolding acquireJob(JsonObject request) throws InterruptedException {
        Moment began = Moment.now();
        Acquisition.allowDefaultLease(request, Json.number(request, "minHold"));
        return new Job(this, request, new Acquisition(this, request, 0).run(), began);
    }

    @Override
    public ManualCalls manual() {
        return manual;
    }

    @Override
    public LockStatus status(String name) throws InterruptedException {
        var request = new JsonObject();
        request.addProperty("key", name);
        Reply reply = askEach("status", request);
        if (!reply.isSuccess()) {
            throw Refusals.of(reply, request);
        }
        return new LockStatus(reply.body());
    }

    /** The proxies share one timeout. Each gets a request, and one a second: its connection may have been stale. */
    Reply askEach(String operation, JsonObject request) throws InterruptedException {
        Moment began = Moment.now();
        for (int untried = transport.proxies(); true; untried--) {
            long timeout = (Transport.RESPONSE_TIMEOUT - began.elapsed()) / Math.max(untried, 1);
            Reply reply = transport.post(operation, request, Math.max(timeout, 1));
            if (!reply.isUnknown() || untried == 0 || began.elapsed() >= Transport.RESPONSE_TIMEOUT) {
                return reply;
            }
        }
    }

    @Override
    public void warnOfHeldLocks() {
        heldLocks.warnOfAll();
    }

    @Override
    public void warnOfRunningJobs() {
        for (Job job : runningJobs) {
            if (runningJobs.remove(job)) {
                job.warnOfShutdown();
            }
        }
    }

    @Override
    public void awaitUndos() {
        releases.awaitUndos();
    }

    @Override
    public void closeConnections() {
        transport.close();
    }

    Transport transport() {
        return transport;
    }

    Releases releases() {
        return releases;
    }

    Holders holders() {
        return holders;
    }

    HeldLocks heldLocks() {
        return heldLocks;
    }

    Set<Job> runningJobs() {
        return runningJobs;
    }
}
