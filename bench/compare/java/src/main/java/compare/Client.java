package compare;

import io.github.ticketinglock.AcquireOptions;
import io.github.ticketinglock.TicketBroker;
import java.io.IOException;
import java.io.InputStream;
import java.security.NoSuchAlgorithmException;
import java.time.Duration;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.Function;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RPermitExpirableSemaphore;
import org.redisson.api.RReadWriteLock;
import org.redisson.api.RedissonClient;
import org.redisson.api.redisnode.RedisNode.InfoSection;
import org.redisson.api.redisnode.RedisNodes;
import org.redisson.config.Config;

/** A lock client, used as its documentation describes. */
record Client(String versions, Primitive primitive, Hold hold, Runnable close) {
    /** The lease TTL of the other clients, which is longer than any round. */
    private static final Duration LEASE = Duration.ofSeconds(60);

    interface Hold {
        /** Runs the work while it holds the key with a {@linkplain Primitive#limit limit}. */
        void run(String key, int limit, Runnable work) throws InterruptedException, IOException;
    }

    static Client open(String name, String address) throws IOException, NoSuchAlgorithmException {
        return switch (name) {
            case "ticketing" -> ticketing(address, Primitive.EXCLUSIVE);
            case "ticketing_semaphore" -> ticketing(address, Primitive.SEMAPHORE);
            case "ticketing_read_write" -> ticketing(address, Primitive.READ_WRITE);
            case "bare" -> bare(new Wire(address));
            case "redisson" -> redisson(address, Primitive.EXCLUSIVE, Client::plainLock);
            case "redisson_fair" -> redisson(address, Primitive.EXCLUSIVE, Client::fairLock);
            case "redisson_semaphore" -> redisson(address, Primitive.SEMAPHORE, Client::permits);
            case "redisson_read_write" -> redisson(address, Primitive.READ_WRITE, Client::readWriteLock);
            default -> throw new IllegalArgumentException("unknown client " + name + ": see CONTENDERS in clients.py");
        };
    }

    private static Client ticketing(String address, Primitive primitive) throws IOException {
        TicketBroker broker = TicketBroker.connect(address);
        AcquireOptions options = AcquireOptions.defaults();
        AcquireOptions shared = options.withShared(true);
        Hold hold = (key, limit, work) -> broker.hold(
                key,
                ticket -> {
                    if (ticket.shouldStop()) {
                        throw new IllegalStateException("lock lost");
                    }
                    work.run();
                    return null;
                },
                limit == Primitive.UNLIMITED ? shared : options.withLimit(limit));
        return new Client(version("io.github.ticketing-lock", "ticketing"), primitive, hold, broker::close);
    }

    private static Client bare(Wire wire) {
        return new Client("protocol 1", Primitive.EXCLUSIVE, (key, _, work) -> wire.hold(key, work), () -> {});
    }

    private static Client redisson(String address, Primitive primitive, Function<RedissonClient, Hold> lock)
            throws IOException {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://" + address);
        RedissonClient redisson = Redisson.create(config);
        String server = redisson.getRedisNodes(RedisNodes.SINGLE)
                .getInstance()
                .info(InfoSection.SERVER)
                .get("redis_version");
        String versions = version("org.redisson", "redisson") + ", Redis " + server;
        return new Client(versions, primitive, lock.apply(redisson), redisson::shutdown);
    }

    private static Hold plainLock(RedissonClient redisson) {
        return (key, limit, work) -> hold(redisson.getLock(key), work);
    }

    private static Hold fairLock(RedissonClient redisson) {
        return (key, limit, work) -> hold(redisson.getFairLock(key), work);
    }

    private static Hold readWriteLock(RedissonClient redisson) {
        return (key, limit, work) -> {
            RReadWriteLock lock = redisson.getReadWriteLock(key);
            hold(limit == 1 ? lock.writeLock() : lock.readLock(), work);
        };
    }

    private static void hold(RLock lock, Runnable work) {
        lock.lock(LEASE.toSeconds(), TimeUnit.SECONDS);
        work.run();
        lock.unlock();
    }

    /** Uses the semaphore whose permits have leases. The plain one leaks the permit of a crashed holder. */
    private static Hold permits(RedissonClient redisson) {
        Map<String, RPermitExpirableSemaphore> semaphores = new ConcurrentHashMap<>();
        return (key, limit, work) -> {
            RPermitExpirableSemaphore semaphore = semaphores.computeIfAbsent(key, name -> {
                RPermitExpirableSemaphore created = redisson.getPermitExpirableSemaphore(name);
                created.trySetPermits(limit);
                return created;
            });
            String permit = semaphore.acquire(LEASE.toSeconds(), TimeUnit.SECONDS);
            work.run();
            semaphore.release(permit);
        };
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
