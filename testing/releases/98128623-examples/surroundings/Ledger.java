package examples;

import everlock.Locked;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.Id;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.WebApplicationType;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.TransactionTemplate;

// block java/15

@Entity
class Account {
    @Id long id = 1;
    long balance;

    void add(long amount) {
        balance += amount;
    }
}

/** Calls the example for JPA in a transaction whose copy of the account is out of date. */
@EnableAutoConfiguration
class Ledger {
    public static void main(String[] properties) {
        var builder = new SpringApplicationBuilder(Ledger.class, Payments.class).web(WebApplicationType.NONE);
        try (var context = builder.run(properties)) {
            var transactions = context.getBean(TransactionTemplate.class);
            var entities = context.getBean(EntityManager.class);
            var payments = context.getBean(Payments.class);
            transactions.executeWithoutResult(status -> entities.persist(new Account()));
            transactions.executeWithoutResult(status -> {
                entities.find(Account.class, 1L);
                CompletableFuture.runAsync(() -> payments.deposit(1, 10)).join();
                payments.deposit(1, 5);
            });
            long balance = transactions.execute(status -> entities.find(Account.class, 1L).balance);
            System.out.println(balance == 15 ? "the balance is complete" : "a deposit is lost: " + balance);
        }
    }
}
