package fencepost.springtest;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import jakarta.persistence.Table;

/** A row of the table that jobs write. */
@Entity
@Table(name = "entries")
public class Entry {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    private Long id;
    private String label;
    private long token;

    protected Entry() {
    }

    public Entry(String label, long token) {
        this.label = label;
        this.token = token;
    }

    public String label() {
        return label;
    }
}
