package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.time.Instant;

@Entity
@Table(name = "paid_periods")
public class PaidPeriod {
    @Id
    private Instant period;

    protected PaidPeriod() {
    }

    PaidPeriod(Instant period) {
        this.period = period;
    }
}
