package payroll;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.time.Instant;

/** A period whose payments have been committed. */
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
