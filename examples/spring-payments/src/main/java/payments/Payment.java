package payments;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.math.BigDecimal;

@Entity
public class Payment {
    @Id public String reference;
    public String payer;
    public String payee;
    public BigDecimal amount;
}
