package shop;

import io.github.ticketinglock.Fencing;
import io.github.ticketinglock.FencingException;
import io.github.ticketinglock.TicketException;
import io.github.ticketinglock.spring.CurrentLock;
import io.github.ticketinglock.spring.Locked;
import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;
import java.sql.Connection;
import java.util.Objects;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.util.UriComponentsBuilder;
import org.springframework.web.util.UriUtils;

/** A shop that never oversells, on any number of instances: {@code POST /buy/lamp}. */
@SpringBootApplication
public class Shop {
    public static void main(String[] args) {
        useDatabase(Objects.requireNonNull(System.getenv("DATABASE_URL"), "DATABASE_URL is not set"));
        SpringApplication.run(Shop.class, args);
    }

    /** JDBC takes the credentials of {@code postgresql://user:password@host/database} separately. */
    private static void useDatabase(String url) {
        UriComponentsBuilder uri = UriComponentsBuilder.fromUriString(url).scheme("jdbc:postgresql");
        String[] login = Objects.toString(uri.build().getUserInfo(), "").split(":", 2);
        System.setProperty("spring.datasource.username", UriUtils.decode(login[0], "UTF-8"));
        System.setProperty("spring.datasource.password", login.length > 1 ? UriUtils.decode(login[1], "UTF-8") : "");
        System.setProperty("spring.datasource.url", uri.userInfo(null).build().toUriString());
    }
}

@Entity(name = "items")
class Item {
    @Id
    String name;

    int stock;
}

@Entity(name = "orders")
class Purchase {
    @Id
    @GeneratedValue(strategy = GenerationType.IDENTITY)
    Long id;

    String item;
}

@Service
class Sales {
    private final EntityManager entities;

    Sales(EntityManager entities) {
        this.entities = entities;
    }

    /** Returns whether the item was in stock. The lock, then the transaction, then the guard, and only then the read. */
    @Locked(value = "item:#{#name}", lease = "10s", maxWait = "60s")
    @Transactional
    public boolean sell(String name) {
        entities.runWithConnection((Connection connection) -> Fencing.guard(connection, CurrentLock.ticket()));
        Item item = entities.find(Item.class, name);
        if (item.stock == 0) {
            return false;
        }
        item.stock--;
        Purchase order = new Purchase();
        order.item = name;
        entities.persist(order);
        return true;
    }
}

@RestController
record Routes(EntityManager entities, Sales sales) {
    @PostMapping("/buy/{name}")
    ResponseEntity<String> buy(@PathVariable String name) {
        // @Locked returns this query's connection before the wait, and refreshes the entity afterwards.
        if (entities.find(Item.class, name) == null) {
            return ResponseEntity.status(404).body("no such item\n");
        }
        return sales.sell(name)
                ? ResponseEntity.status(201).body("sold\n")
                : ResponseEntity.status(409).body("sold out\n");
    }

    @ExceptionHandler({TicketException.class, FencingException.class})
    ResponseEntity<String> notConfirmed(Exception error) {
        LoggerFactory.getLogger(Shop.class).warn("sale not confirmed: {}", error.getMessage());
        return ResponseEntity.status(503).body("not confirmed\n");
    }
}
