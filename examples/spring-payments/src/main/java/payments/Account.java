package payments;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import java.math.BigDecimal;

@Entity
public class Account {
    @Id public String name;
    public BigDecimal balance = new BigDecimal("0.00");
    public boolean external;
}
