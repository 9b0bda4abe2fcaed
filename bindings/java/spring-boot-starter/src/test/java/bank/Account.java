package bank;

import jakarta.persistence.CascadeType;
import jakarta.persistence.Embeddable;
import jakarta.persistence.Embedded;
import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.JoinColumn;
import jakarta.persistence.OneToMany;
import jakarta.persistence.Version;
import java.util.ArrayList;
import java.util.List;

@Entity
class Account {
    @Id
    @GeneratedValue
    Long id;

    long balance;
    String note;

    @Embedded
    Address address = new Address();

    @OneToMany(cascade = CascadeType.ALL, orphanRemoval = true)
    @JoinColumn(name = "account_id")
    List<Card> cards = new ArrayList<>();

    @Embeddable
    static class Address {
        String city = "Oslo";
    }

    @Entity(name = "Card")
    static class Card {
        @Id
        @GeneratedValue
        Long id;

        @Version
        long version;

        long spent;
        String label;
    }
}
