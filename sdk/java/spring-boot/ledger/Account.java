package ledger;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PreUpdate;
import jakarta.persistence.Transient;
import java.util.concurrent.locks.LockSupport;

/** It has no version, so only the lock keeps its updates. */
@Entity
class Account {
    @Id long id;
    long balance;
    @Transient Runnable duringFlush;

    /** The pause lets two holders read the same balance. */
    void add(long amount) {
        LockSupport.parkNanos(10_000_000);
        balance += amount;
    }

    @PreUpdate
    void flush() {
        if (duringFlush != null) {
            duringFlush.run();
        }
    }
}
