package ledger;

import everlock.Locked;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Profile;
import org.springframework.resilience.annotation.EnableResilientMethods;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.scheduling.annotation.Async;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Makes eight deposits at once through the retries that Spring has since version 7. */
@Service
class Resilience implements Ledger.Scenarios {
    @Autowired Retries retries;

    @Override
    public void play(Ledger ledger) throws Exception {
        ledger.count("resilient", 8, id -> retries.retried(id, new AtomicBoolean()));
        ledger.count("resilient future", 8, id -> retries.future(id, new AtomicBoolean()).join());
    }

    @Service
    static class Retries {
        @Autowired Accounts accounts;

        @Retryable(delay = 1)
        @Locked(key = "'account:' + #id")
        @Transactional
        public void retried(long id, AtomicBoolean hasFailed) {
            addAndFailOnce(id, hasFailed);
        }

        @Async
        @Retryable(delay = 1)
        @Locked(key = "'account:' + #id")
        @Transactional
        public CompletableFuture<Void> future(long id, AtomicBoolean hasFailed) {
            addAndFailOnce(id, hasFailed);
            return CompletableFuture.completedFuture(null);
        }

        private void addAndFailOnce(long id, AtomicBoolean hasFailed) {
            accounts.add(id, 1);
            if (!hasFailed.getAndSet(true)) {
                throw new IllegalStateException("try again");
            }
        }
    }

    @Configuration
    @Profile("first")
    @EnableResilientMethods(order = -1)
    static class First {
    }

    @Configuration
    @Profile("last")
    @EnableResilientMethods
    static class Last {
    }
}
