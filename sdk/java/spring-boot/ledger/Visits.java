package ledger;

import java.util.concurrent.BrokenBarrierException;
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Profile;
import org.springframework.core.env.Environment;
import org.springframework.transaction.support.TransactionTemplate;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** Calls the README's example from a controller that has read the account, under Spring Boot's open-in-view. */
@RestController
@Profile("last")
class Visits implements Ledger.Scenarios {
    @Autowired Accounts accounts;
    @Autowired Environment environment;
    @Autowired Payments payments;
    /** The same without its refresh. */
    @Autowired StalePayments stalePayments;
    @Autowired TransactionTemplate transaction;
    private final CyclicBarrier allHaveRead = new CyclicBarrier(8);

    @Override
    public void play(Ledger ledger) throws Exception {
        var client = RestClient.create("http://127.0.0.1:" + environment.getProperty("local.server.port"));
        for (String way : new String[] {"readme", "twice", "again", "stale"}) {
            ledger.count("view " + way, 8,
                    id -> client.post().uri("/{way}/{id}", way, id).retrieve().toBodilessEntity());
        }
    }

    @PostMapping("/{way}/{id}")
    void pay(@PathVariable String way, @PathVariable long id) {
        accounts.findById(id).orElseThrow();
        await(allHaveRead);
        switch (way) {
            case "readme" -> payments.deposit(id, 1);
            case "twice" -> transaction.executeWithoutResult(it -> {
                payments.deposit(id, 1);
                payments.deposit(id, 1);
            });
            case "again" -> {
                payments.deposit(id, 1);
                payments.deposit(id, 1);
            }
            default -> stalePayments.deposit(id, 1);
        }
    }

    static void await(CyclicBarrier barrier) {
        try {
            barrier.await(1, TimeUnit.MINUTES);
        } catch (InterruptedException | BrokenBarrierException | TimeoutException e) {
            throw new IllegalStateException(e);
        }
    }
}
