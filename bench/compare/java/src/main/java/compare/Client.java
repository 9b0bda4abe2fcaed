package compare;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import java.io.IOException;
import java.io.InputStream;
import java.time.Duration;
import java.util.Properties;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.api.redisnode.RedisNode.InfoSection;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.config.Config;

/** A lock client, used as its documentation describes. */
record Client(String versions, Acquire acquire, Runnable close) {
    /** The lease TTL and the wait timeout, both longer than any round. */
    private static final Duration LEASE = Duration.ofSeconds(60);

    interface Acquire {
        /** Acquires the lock, and returns its release. */
        Runnable apply(String key) throws InterruptedException;
    }

    static Client open(String name, String address) throws IOException {
        return switch (name) {
            case "ticketing" -> ticketing(address);
            case "redisson_fair" -> redisson(address);
            default ->
                throw new IllegalArgumentException("unknown client " + name + ": expected ticketing or redisson_fair");
        };
    }

    private static Client ticketing(String address) throws IOException {
        TicketBroker broker = TicketBroker.connect(address);
        AcquireOptions options = AcquireOptions.defaults().withWait(LEASE).withLease(LEASE);
        String versions = version("io.github.ticketing-lock", "ticketing");
        return new Client(versions, key -> broker.acquire(key, options)::release, broker::close);
    }

    private static Client redisson(String address) throws IOException {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://" + address);
        RedissonClient redisson = Redisson.create(config);
        String server = redisson.getRedisNodes(RedisNodes.SINGLE)
                .getInstance()
                .info(InfoSection.SERVER)
                .get("redis_version");
        Acquire acquire = key -> {
            RLock lock = redisson.getFairLock(key);
            lock.lock(LEASE.toSeconds(), TimeUnit.SECONDS);
            return lock::unlock;
        };
        return new Client(version("org.redisson", "redisson") + ", Redis " + server, acquire, redisson::shutdown);
    }

    private static String version(String group, String artifact) throws IOException {
        Properties pom = new Properties();
        try (InputStream file =
                Client.class.getResourceAsStream("/META-INF/maven/" + group + "/" + artifact + "/pom.properties")) {
            pom.load(file);
        }
        return artifact + " " + pom.getProperty("version");
    }
}
