package payroll;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** What the job writes. The table has no constraint, so it shows whatever commits. */
@Entity
@Table(name = "entries")
public class Payment {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    private Long id;
    private String label;
    private long token;

    protected Payment() {
    }

    Payment(String label, long token) {
        this.label = label;
        this.token = token;
    }
}
