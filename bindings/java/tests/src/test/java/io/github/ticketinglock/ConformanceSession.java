package io.github.ticketinglock;

import static java.util.concurrent.CompletableFuture.completedFuture;

import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/**
 * Executes the calls of one conformance case. tests/sdk/conformance/README.md specifies them. Kotlin's runner overrides
 * the calls that take a block.
 */
class ConformanceSession implements AutoCloseable {
    private final Map<String, TicketBroker> brokers = new ConcurrentHashMap<>();
    private final Map<String, CompletableFuture<?>> pending = new ConcurrentHashMap<>();
    private final Map<String, LeaderWatch> watches = new ConcurrentHashMap<>();
    private final Map<String, LockHandle> handles = new ConcurrentHashMap<>();
    private final Map<String, CompletableFuture<TicketException>> losses = new ConcurrentHashMap<>();
    private final Map<String, TicketException> errors = new ConcurrentHashMap<>();
    private final Map<String, CompletableFuture<TicketException>> lossesOnly = new ConcurrentHashMap<>();
    private final Map<String, Candidate> candidates = new ConcurrentHashMap<>();
    private final Map<String, Term> terms = new ConcurrentHashMap<>();
    private final Map<String, Hold> holds = new ConcurrentHashMap<>();
    private final CompletableFuture<Void> closed = new CompletableFuture<>();

    private final Logger logger = Logger.getLogger("io.github.ticketinglock");
    private final BlockingQueue<String> log = new LinkedBlockingQueue<>();
    private final Handler logHandler = new Handler() {
        @Override
        public void publish(LogRecord entry) {
            log.add(entry.getMessage());
        }

        @Override
        public void flush() {}

        @Override
        public void close() {}
    };

    ConformanceSession() {
        logger.addHandler(logHandler);
    }

    /** The error of a block that a scenario makes fail. */
    private static final class BlockError extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    /** The work under a lock, which runs until the future completes. */
    interface Block {
        CompletableFuture<Void> start(LockHandle handle);
    }

    /** Terms do not overlap, so at most one is unreported. */
    private record Candidate(Elector elector, BlockingQueue<Term> unreported) {}

    private record Term(Ticket ticket, CompletableFuture<Void> exit) {}

    private record Hold(CompletableFuture<Void> exit, CompletableFuture<Map<String, Object>> outcome) {}

    /** Java's types cannot represent an argument. */
    private static final class Inexpressible extends RuntimeException {
        private static final long serialVersionUID = 1;
    }

    /** Starts a call, and returns the future of its outcome. */
    CompletableFuture<Map<String, Object>> start(JsonObject call) {
        return completedFuture(call).thenCompose(this::dispatch).exceptionally(error -> failure(call, error));
    }

    @Override
    public void close() {
        logger.removeHandler(logHandler);
        closed.complete(null);
        handles.values().forEach(LockHandle::closeAsync);
        brokers.values().forEach(TicketBroker::close);
    }

    private CompletableFuture<Map<String, Object>> dispatch(JsonObject call) {
        if (call.has("key_hex")) {
            throw new Inexpressible();
        }
        TicketBroker broker = brokers.get(text(call, "broker"));
        String key = text(call, "key");
        String of = text(call, "of");
        LockHandle handle = handles.get(of);
        if (text(call, "hold").equals("true")) {
            return hold(broker, call);
        } else if (text(call, "call").equals("exit") && holds.containsKey(of)) {
            holds.get(of).exit.complete(null);
            return holds.get(of).outcome;
        }
        return switch (text(call, "call")) {
            case "broker" -> done(() -> brokers.put(text(call, "broker"), build(call)));
            case "wait_ready" ->
                onThread(() -> {
                    broker.waitReady(duration(call, "timeout"));
                    return outcome("ready");
                });
            case "acquire" -> acquired(call, broker.acquireAsync(key, options(call)));
            case "acquire_all" -> acquired(call, broker.acquireAllAsync(texts(call, "keys"), options(call)));
            case "try_acquire" ->
                broker.tryAcquireAsync(key, options(call))
                        .thenApply(it -> it.map(ticket -> store(call, ticket))
                                .orElse(outcome("timeout", "transient", true, "message", "empty Optional")));
            case "adopt" -> acquired(call, adopt(broker, text(call, "grant"), duration(call, "lease")));
            case "verify" ->
                errors.get(of)
                        .verifyAsync(duration(call, "timeout"))
                        .thenApply(it -> it.map(ticket -> store(call, ticket)).orElse(outcome("not_acquired")));
            case "cancel" -> done(() -> pending.get(of).cancel(true));
            case "place" -> place(((AcquireFuture) pending.get(of)).position());
            case "set_limit" -> place(((AcquireFuture) pending.get(of)).setLimit(limit(call)));
            case "campaign" -> acquired(call, broker.campaignAsync(key, text(call, "value"), campaignOptions(call)));
            case "status" ->
                broker.statusAsync(key)
                        .thenApply(it -> withLeader(
                                outcome("status", "holders", it.holders(), "waiters", it.waiters()), it.leader()));
            case "leader" -> leader(call, broker.leaderAsync(key));
            case "watch" -> done(() -> watches.put(text(call, "id"), broker.watch(key)));
            case "next" -> leader(call, watches.get(of).nextAsync());
            case "elector" -> done(() -> startElector(broker, call));
            case "term" ->
                onThread(() -> {
                    Term term = candidates.get(of).unreported.poll(Support.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
                    terms.put(text(call, "id"), term);
                    watchSignals(text(call, "id"), term.ticket);
                    return store(call, term.ticket);
                });
            case "stop" ->
                onThread(() -> {
                    candidates.get(of).elector.stop();
                    return outcome("done");
                });
            case "exit" ->
                terms.containsKey(of)
                        ? done(() -> terms.get(of).exit.complete(null))
                        : handle.closeAsync().thenApply(as("released"));
            case "fail" -> {
                holds.get(of).exit.completeExceptionally(new BlockError());
                yield holds.get(of).outcome;
            }
            case "logged" -> onThread(() -> outcome(awaitLog(text(call, "text")) ? "done" : "not logged"));
            case "release" -> handle.releaseAsync().thenApply(as("released"));
            case "release_token" ->
                broker.releaseAsync(key, Long.parseUnsignedLong(text(call, "token")))
                        .thenApply(as("released"));
            case "drop" -> handle == null ? completedFuture(outcome("done")) : done(handle::closeAsync);
            case "detach" -> completedFuture(outcome("done", "json", detach(handle)));
            case "remaining" -> completedFuture(outcome("remaining", "remaining_ms", remainingMillis(handle)));
            case "renew" -> handle.renewAsync(duration(call, "lease")).thenApply(as("renewed"));
            case "keep" ->
                done(() -> {
                    handle.keep(duration(call, "up_to"));
                    watchSignals(of, handle);
                });
            case "lost" -> lost((text(call, "loss_only").equals("true") ? lossesOnly : losses).get(of));
            case "connections" -> completedFuture(outcome("connections", "connections", connections(broker)));
            case "close" -> broker.closeAsync().thenApply(as("done"));
            case "key_for" -> completedFuture(outcome("key", "key", TicketBroker.keyFor(text(call, "name"))));
            default -> throw new IllegalArgumentException("unknown call: " + call);
        };
    }

    private boolean awaitLog(String text) throws InterruptedException {
        String message;
        do {
            message = log.poll(Support.TIMEOUT.toSeconds(), TimeUnit.SECONDS);
        } while (message != null && !message.contains(text));
        return message != null;
    }

    /** Completes when the block starts, or with the outcome of a call that never starts it. */
    private CompletableFuture<Map<String, Object>> hold(TicketBroker broker, JsonObject call) {
        CompletableFuture<Map<String, Object>> started = new CompletableFuture<>();
        CompletableFuture<Void> exit = closed.copy();
        Block block = handle -> {
            started.complete(store(call, handle));
            return exit;
        };
        CompletableFuture<Map<String, Object>> outcome = new CompletableFuture<>();
        holds.put(text(call, "id"), new Hold(exit, outcome));
        AcquireOptions options = options(call);
        boolean isAsync = text(call, "unscoped").equals("true");
        (isAsync ? holdAsync(broker, call, options, block) : holdOnThread(broker, call, options, block))
                .exceptionally(error -> failure(call, error))
                .thenAccept(outcome::complete);
        return started.applyToEither(outcome, it -> it);
    }

    private CompletableFuture<Map<String, Object>> holdAsync(
            TicketBroker broker, JsonObject call, AcquireOptions options, Block block) {
        CompletableFuture<Void> result = call.has("keys")
                ? broker.holdAsync(texts(call, "keys"), block::start, options)
                : broker.holdAsync(text(call, "key"), block::start, options);
        pending.put(text(call, "id"), result);
        return result.thenApply(as("released"));
    }

    private CompletableFuture<Map<String, Object>> holdOnThread(
            TicketBroker broker, JsonObject call, AcquireOptions options, Block block) {
        return onThread(() -> {
            if (call.has("keys")) {
                holdAll(broker, texts(call, "keys"), options, block);
            } else if (!text(call, "try").equals("true")) {
                hold(broker, text(call, "key"), options, block);
            } else if (!tryHold(broker, text(call, "key"), options, block)) {
                return outcome("skipped");
            }
            return outcome("released");
        });
    }

    void hold(TicketBroker broker, String key, AcquireOptions options, Block block) throws Exception {
        broker.hold(key, it -> block.start(it).join(), options);
    }

    void holdAll(TicketBroker broker, List<String> keys, AcquireOptions options, Block block) throws Exception {
        broker.holdAll(keys, it -> block.start(it).join(), options);
    }

    /** Returns false if the block was skipped. */
    boolean tryHold(TicketBroker broker, String key, AcquireOptions options, Block block) throws Exception {
        return !broker.tryHold(key, it -> block.start(it).join(), options).isSkipped();
    }

    Elector elector(TicketBroker broker, String key, String value, CampaignOptions options, Block block) {
        return broker.elector(key, value, options, it -> block.start(it).join());
    }

    private void startElector(TicketBroker broker, JsonObject call) {
        BlockingQueue<Term> unreported = new LinkedBlockingQueue<>(1);
        Elector elector = elector(broker, text(call, "key"), text(call, "value"), campaignOptions(call), ticket -> {
            Term term = new Term((Ticket) ticket, closed.copy());
            unreported.offer(term);
            return term.exit;
        });
        candidates.put(text(call, "id"), new Candidate(elector.start(), unreported));
    }

    private void watchSignals(String id, LockHandle handle) {
        losses.put(id, handle.onLoss());
        lossesOnly.put(id, handle.lossOnly());
    }

    private static TicketBroker build(JsonObject call) {
        TicketBroker.Builder builder =
                TicketBroker.builder(texts(call, "addresses").toArray(String[]::new));
        ifPresent(call, "secret", builder::secret);
        ifPresent(call, "expect_domain", builder::expectDomain);
        ifPresent(call, "max_pending", count -> builder.maxPending(Integer.parseInt(count)));
        ifPresent(call, "only_configured", only -> builder.onlyConfigured(Boolean.parseBoolean(only)));
        ifPresent(call, "client_name", builder::clientName);
        ifPresent(call, "drain_timeout", unused -> builder.drainTimeout(duration(call, "drain_timeout")));
        if (call.get("tls") instanceof JsonObject tls) {
            builder.tls();
            ifPresent(tls, "ca_file", file -> builder.caFile(Path.of(file)));
            Path key = Path.of(text(tls, "key_file"));
            ifPresent(tls, "cert_file", file -> builder.clientCertificate(Path.of(file), key));
            ifPresent(tls, "ca_pem", builder::caPem);
            ifPresent(tls, "server_name", builder::serverName);
            if (text(tls, "verify").equals("false")) {
                builder.dangerouslyAcceptAnyCertificate();
            }
        }
        return builder.build();
    }

    private static AcquireOptions options(JsonObject call) {
        AcquireOptions options = AcquireOptions.defaults();
        options = call.has("lease") ? options.withLease(duration(call, "lease")) : options;
        options = call.has("keep") ? options.withKeep(duration(call, "keep")) : options;
        options = call.has("wait") ? options.withWait(duration(call, "wait")) : options;
        options = call.has("min_remaining") ? options.withMinRemaining(duration(call, "min_remaining")) : options;
        options = call.has("limit") ? options.withLimit(limit(call)) : options;
        options = call.has("shared") ? options.withShared(call.get("shared").getAsBoolean()) : options;
        options = text(call, "resolve").equals("true") ? options.withResolve(true) : options;
        options = call.has("deadline") ? options.withDeadline(duration(call, "deadline")) : options;
        return call.has("hold_at_least") ? options.withHoldAtLeast(duration(call, "hold_at_least")) : options;
    }

    private static CampaignOptions campaignOptions(JsonObject call) {
        CampaignOptions options = CampaignOptions.defaults();
        options = call.has("wait") ? options.withWait(duration(call, "wait")) : options;
        options = call.has("deadline") ? options.withDeadline(duration(call, "deadline")) : options;
        return call.has("lease") ? options.withLease(duration(call, "lease")) : options;
    }

    private static CompletableFuture<Map<String, Object>> place(CompletableFuture<QueuePosition> query) {
        return query.thenApply(it -> outcome("place", "place", it.place(), "waiters", it.waiters()));
    }

    private CompletableFuture<Map<String, Object>> leader(JsonObject call, CompletableFuture<Optional<Leader>> query) {
        pending.put(text(call, "id"), query);
        return query.thenApply(leader -> withLeader(outcome("leader"), leader));
    }

    private static Map<String, Object> withLeader(Map<String, Object> outcome, Optional<Leader> leader) {
        leader.ifPresent(it -> outcome.putAll(fields("token", unsigned(it.token()), "value", it.value())));
        return outcome;
    }

    private static CompletableFuture<Map<String, Object>> onThread(Callable<Map<String, Object>> blocking) {
        return CompletableFuture.supplyAsync(
                () -> {
                    try {
                        return blocking.call();
                    } catch (Exception error) {
                        throw new CompletionException(error);
                    }
                },
                task -> new Thread(task).start());
    }

    private static CompletableFuture<? extends LockHandle> adopt(TicketBroker broker, String json, Duration lease) {
        return json.strip().startsWith("[")
                ? broker.adoptAllAsync(Grant.listFromJson(json), lease)
                : broker.adoptAsync(Grant.fromJson(json), lease);
    }

    private static String detach(LockHandle handle) {
        return handle instanceof Ticket ticket
                ? ticket.detach().toJson()
                : Grant.listToJson(((Tickets) handle).detach());
    }

    private static CompletableFuture<Map<String, Object>> lost(CompletableFuture<TicketException> loss) {
        return loss.handle((it, error) ->
                loss.isCancelled() ? outcome("ended") : outcome("lost", "reason", lowerCase(it.lossReason())));
    }

    private static List<Map<String, Object>> connections(TicketBroker broker) {
        return broker.connections().stream()
                .map(it -> {
                    Map<String, Object> status = fields("address", it.address(), "open", it.open());
                    status.putAll(fields("extension", it.extension(), "leads", it.isLeader()));
                    status.putAll(fields("node", unsigned(it.node()), "last_error", it.lastError()));
                    return status;
                })
                .toList();
    }

    private CompletableFuture<Map<String, Object>> acquired(
            JsonObject call, CompletableFuture<? extends LockHandle> acquire) {
        pending.put(text(call, "id"), acquire);
        return acquire.thenApply(handle -> store(call, handle));
    }

    private Map<String, Object> store(JsonObject call, LockHandle handle) {
        if (text(call, "block").equals("true") || text(call, "call").equals("campaign")) {
            handle.enter();
            watchSignals(text(call, "id"), handle);
        }
        handles.put(text(call, "id"), handle);
        Map<String, Object> outcome;
        if (handle instanceof Ticket ticket) {
            outcome = outcome("ticket", "token", unsigned(ticket.token()), "owner", unsigned(ticket.owner()));
            outcome.putAll(fields("generation", unsigned(ticket.generation()), "slot", ticket.slot()));
        } else {
            List<List<String>> tokens = ((Tickets) handle)
                    .tokens().entrySet().stream()
                            .map(it -> List.of(it.getKey(), unsigned(it.getValue())))
                            .toList();
            outcome = outcome("tickets", "tokens", tokens);
        }
        outcome.putAll(fields("domain", handle.domain(), "remaining_ms", remainingMillis(handle)));
        return outcome;
    }

    private Map<String, Object> failure(JsonObject call, Throwable thrown) {
        Throwable cause = thrown;
        while (cause instanceof CompletionException) {
            cause = cause.getCause();
        }
        if (cause instanceof BlockError) {
            return outcome("block_error");
        } else if (cause instanceof Inexpressible) {
            return outcome("inexpressible");
        } else if (cause instanceof CancellationException) {
            return outcome("cancelled");
        } else if (cause instanceof TicketException error) {
            errors.put(text(call, "id"), error);
            List<String> others = Arrays.stream(error.getSuppressed())
                    .map(other -> unsigned(((TicketException) other).token()))
                    .toList();
            Map<String, Object> outcome = outcome(lowerCase(error.kind()), "message", error.getMessage());
            outcome.putAll(fields("transient", error.isTransient(), "others", others.isEmpty() ? null : others));
            outcome.putAll(fields("owner", unsigned(error.owner()), "token", unsigned(error.token())));
            outcome.put("reason", error.lossReason() == null ? null : lowerCase(error.lossReason()));
            return outcome;
        }
        // The scripted server rejects this kind, which fails the case.
        return outcome("runner error: " + cause);
    }

    private static CompletableFuture<Map<String, Object>> done(Runnable action) {
        action.run();
        return completedFuture(outcome("done"));
    }

    private static Function<Object, Map<String, Object>> as(String kind) {
        return unused -> outcome(kind);
    }

    private static Map<String, Object> outcome(String kind, Object... namesAndValues) {
        Map<String, Object> outcome = fields(namesAndValues);
        outcome.put("kind", kind);
        return outcome;
    }

    private static Map<String, Object> fields(Object... namesAndValues) {
        Map<String, Object> fields = new HashMap<>();
        for (int i = 0; i < namesAndValues.length; i += 2) {
            fields.put((String) namesAndValues[i], namesAndValues[i + 1]);
        }
        return fields;
    }

    /** Returns the empty string for a missing field. */
    private static String text(JsonObject object, String name) {
        return object.has(name) ? object.get(name).getAsString() : "";
    }

    private static List<String> texts(JsonObject object, String name) {
        return object.getAsJsonArray(name).asList().stream()
                .map(JsonElement::getAsString)
                .toList();
    }

    private static void ifPresent(JsonObject object, String name, Consumer<String> action) {
        if (object.has(name)) {
            action.accept(text(object, name));
        }
    }

    private static Duration duration(JsonObject call, String name) {
        try {
            BigDecimal nanos = new BigDecimal(text(call, name)).movePointRight(9);
            return Duration.ofNanos(nanos.setScale(0, RoundingMode.UP).longValueExact());
        } catch (NumberFormatException | ArithmeticException notADuration) {
            throw new Inexpressible();
        }
    }

    private static int limit(JsonObject call) {
        try {
            return call.get("limit").getAsBigDecimal().intValueExact();
        } catch (ArithmeticException notAnInt) {
            throw new Inexpressible();
        }
    }

    private static double remainingMillis(LockHandle handle) {
        return handle.remaining().toNanos() / 1e6;
    }

    private static String unsigned(Long number) {
        return number == null ? null : Long.toUnsignedString(number);
    }

    private static String lowerCase(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }
}
