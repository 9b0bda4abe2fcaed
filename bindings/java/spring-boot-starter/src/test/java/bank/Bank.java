package bank;

import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.spring.Locked;
import java.util.function.Consumer;
import org.springframework.retry.annotation.Backoff;
import org.springframework.retry.annotation.Retryable;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

@Service
class Bank {
    private final Accounts accounts;

    Bank(Accounts accounts) {
        this.accounts = accounts;
    }

    @Transactional
    @Locked("account:#{#id}")
    public void deposit(long id) {
        accounts.findById(id).orElseThrow().balance++;
    }

    /** The repository begins the transaction. */
    @Locked("account:#{#id}")
    public void depositAndSave(long id) {
        Account account = accounts.findById(id).orElseThrow();
        account.balance++;
        accounts.save(account);
    }

    @Transactional
    @Locked("account:#{#id}")
    public <T> void update(long id, T argument, Consumer<T> change) {
        change.accept(argument);
    }

    @Locked("account:#{#id}")
    public void withLock(long id, Runnable work) {
        work.run();
    }

    @Transactional
    public void inTransaction(Runnable work) {
        work.run();
    }

    @Retryable(retryFor = TicketException.class, backoff = @Backoff(1))
    public void withRetries(Runnable work) {
        work.run();
    }
}
