package ledger;

import everlock.Locked;
import org.springframework.data.repository.CrudRepository;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;

/** Its proxy runs these methods by an advisor of Spring Data, and never calls a later one. */
interface Accounts extends CrudRepository<Account, Long> {
    default Account add(long id, long amount) {
        Account account = findById(id).orElseThrow();
        account.add(amount);
        return account;
    }

    @Locked(key = "'account:' + #id", timeLimit = "1s")
    @Transactional
    default void addBriefly(long id, Runnable afterwards) {
        add(id, 1);
        afterwards.run();
    }

    @Locked(key = "'account:' + #id", waitFor = "20s")
    @Transactional(propagation = Propagation.REQUIRES_NEW)
    default void addApart(long id) {
        add(id, 1);
    }
}
