package ledger;

import jakarta.persistence.AttributeConverter;
import jakarta.persistence.Convert;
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
    /** Its type has no equals, so each flush writes an account that has one. */
    @Convert(converter = Memos.class) Memo memo;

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

    static class Memo {
    }

    public static class Memos implements AttributeConverter<Memo, String> {
        @Override
        public String convertToDatabaseColumn(Memo memo) {
            return memo == null ? null : "paid";
        }

        @Override
        public Memo convertToEntityAttribute(String text) {
            return text == null ? null : new Memo();
        }
    }
}
