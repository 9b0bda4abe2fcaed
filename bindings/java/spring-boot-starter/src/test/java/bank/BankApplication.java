package bank;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.retry.annotation.EnableRetry;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RestController;

/** Spring Boot's defaults: Tomcat, JPA with open-in-view, and a Hikari pool of ten connections. */
@SpringBootApplication
@EnableRetry
@RestController
class BankApplication {
    /** Each test supplies the body of its controller method. */
    static final Map<String, Runnable> HANDLERS = new ConcurrentHashMap<>();

    @PostMapping("/{name}")
    void handle(@PathVariable String name) {
        HANDLERS.remove(name).run();
    }
}
