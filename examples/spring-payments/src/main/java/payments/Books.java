package payments;

import static org.springframework.http.HttpStatus.BAD_REQUEST;
import static org.springframework.http.HttpStatus.CONFLICT;
import static org.springframework.http.HttpStatus.CREATED;
import static org.springframework.http.HttpStatus.NOT_FOUND;
import static org.springframework.http.HttpStatus.OK;
import static org.springframework.http.HttpStatus.UNPROCESSABLE_CONTENT;

import jakarta.persistence.EntityManager;
import jakarta.persistence.PersistenceContext;
import java.math.BigDecimal;
import org.springframework.dao.ConcurrencyFailureException;
import org.springframework.http.ResponseEntity;
import org.springframework.resilience.annotation.Retryable;
import org.springframework.stereotype.Repository;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.*;
import org.springframework.web.server.ResponseStatusException;

/** Each request is one serializable transaction, which runs again after a conflict (SQLSTATE 40001). */
@RestController
@Repository // Translates Hibernate's exceptions, such as a conflict during a read, into Spring's.
@Transactional
@Retryable(includes = ConcurrencyFailureException.class, maxRetries = 20, delay = 20, jitter = 20)
public class Books {
    public record Order(String payer, String payee, BigDecimal amount) {}

    @PersistenceContext private EntityManager entities;

    @PutMapping("/accounts/{name}")
    public ResponseEntity<Account> open(@PathVariable String name) {
        Account account = entities.find(Account.class, name);
        if (account != null) return ResponseEntity.status(OK).body(account);
        account = new Account();
        account.name = name;
        entities.persist(account);
        return ResponseEntity.status(CREATED).body(account);
    }

    @GetMapping("/accounts/{name}")
    public Account account(@PathVariable String name) {
        return existing(Account.class, name);
    }

    @PutMapping("/payments/{reference}")
    public ResponseEntity<Payment> pay(@PathVariable String reference, @RequestBody Order order) {
        BigDecimal amount = order.amount();
        if (order.payer() == null || order.payee() == null || amount == null || amount.signum() <= 0
                || amount.scale() > 2 || amount.scale() < 0 || amount.precision() > 18) {
            throw new ResponseStatusException(BAD_REQUEST);
        }
        Payment payment = entities.find(Payment.class, reference);
        if (payment != null) {
            boolean isSame = payment.payer.equals(order.payer()) && payment.payee.equals(order.payee())
                    && payment.amount.compareTo(amount) == 0;
            return ResponseEntity.status(isSame ? OK : CONFLICT).body(payment);
        }
        Account payer = existing(Account.class, order.payer());
        Account payee = existing(Account.class, order.payee());
        if (!payer.external && payer.balance.compareTo(amount) < 0) {
            throw new ResponseStatusException(UNPROCESSABLE_CONTENT);
        }
        payer.balance = payer.balance.subtract(amount);
        payee.balance = payee.balance.add(amount);
        payment = new Payment();
        payment.reference = reference;
        payment.payer = payer.name;
        payment.payee = payee.name;
        payment.amount = amount.setScale(2);
        entities.persist(payment);
        return ResponseEntity.status(CREATED).body(payment);
    }

    @GetMapping(path = "/payments/{reference}/receipt", produces = "application/json")
    public String receipt(@PathVariable String reference) {
        existing(Payment.class, reference);
        var query = entities.createNativeQuery("SELECT stele_receipt('payment', ?)");
        return (String) query.setParameter(1, reference).getSingleResult();
    }

    private <T> T existing(Class<T> type, String key) {
        T found = entities.find(type, key);
        if (found == null) throw new ResponseStatusException(NOT_FOUND);
        return found;
    }
}
