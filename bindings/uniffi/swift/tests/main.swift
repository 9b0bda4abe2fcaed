// Tests what Hold.swift adds to the core. `tests/release/manual/swift.sh` runs this with TICKETING_SERVERS.

import Foundation

struct WorkError: Error {}

func check(_ condition: Bool, line: UInt = #line) {
    precondition(condition, "check failed", line: line)
}

/// Polls a condition. The script's timeout bounds the wait.
func wait(until condition: () async throws -> Bool) async throws {
    while try await !condition() { try await Task.sleep(for: .milliseconds(10)) }
}

func failure<T>(of call: () async throws -> T) async -> (any Error)? {
    do { _ = try await call() } catch { return error }
    return nil
}

func isNotHeld(_ error: (any Error)?, because text: String) -> Bool {
    guard case .NotHeld(let reason, _, _, _)? = error as? TicketError else { return false }
    return reason.contains(text)
}

func holders(_ broker: TicketBroker, _ key: String) async throws -> UInt32 {
    try await broker.status(key: key).holders
}

@Sendable func sleepUntilCancelled(_: Ticket) async throws {
    try await Task.sleep(for: .seconds(600))
}

func holdRenewsAndReturnsTheResult(_ broker: TicketBroker) async throws {
    let token = try await broker.hold(key: "k", options: HoldOptions(lease: 2)) { ticket in
        try await Task.sleep(for: .seconds(3))
        check(try !ticket.monitor().shouldStop())
        return ticket.token()
    }
    let tokens = try await broker.hold(keys: ["k", "a"], options: HoldOptions(wait: 0)) { $0.tokens() }
    check(tokens.map(\.key) == ["a", "k"] && tokens[1].token > token)
}

func tryHoldSkipsOnlyAHeldKey(_ broker: TicketBroker) async throws {
    try await broker.hold(key: "k") { _ in
        check(try await broker.tryHold(key: "k") { _ in true } == nil)
        // The timeout of an inner call is the block's own error.
        let error = await failure {
            try await broker.tryHold(key: "a") { _ in try await broker.hold(key: "k", options: HoldOptions(wait: 0)) { _ in } }
        }
        guard case .Timeout? = error as? TicketError else { return check(false) }
    }
    check(try await broker.tryHold(key: "k") { _ in true } == true)
}

func cancellationLeavesTheQueue(_ broker: TicketBroker) async throws {
    try await broker.hold(key: "k") { _ in
        let waiter = Task { try await broker.hold(key: "k", options: HoldOptions(wait: 250)) { _ in check(false) } }
        try await wait { try await broker.status(key: "k").waiters == 1 }
        waiter.cancel()
        check(await failure { try await waiter.value } is CancellationError)
        try await wait { try await broker.status(key: "k").waiters == 0 }
    }
}

func cancellationStopsTheBlockBeforeTheRelease(_ broker: TicketBroker) async throws {
    let (started, start) = AsyncStream.makeStream(of: Void.self)
    let holder = Task {
        try await broker.hold(key: "k") { ticket in
            start.finish()
            let error = await failure { try await sleepUntilCancelled(ticket) }
            check(try ticket.monitor().shouldStop())
            check(try await holders(broker, "k") == 1)
            throw error!
        }
    }
    for await _ in started {}
    holder.cancel()
    check(await failure { try await holder.value } is CancellationError)
    check(try await holders(broker, "k") == 0)
}

func lossCancelsTheBlockAndNotItsCaller(_ broker: TicketBroker) async throws {
    let options = HoldOptions(lease: 2, keep: 0)
    check(isNotHeld(await failure { try await broker.hold(key: "cancelled", options: options, sleepUntilCancelled) }, because: "time limit"))
    let swallowed = await failure {
        try await broker.hold(key: "swallowed", options: options) { try? await sleepUntilCancelled($0) }
    }
    check(isNotHeld(swallowed, because: "time limit") && !Task.isCancelled)
}

func stopRequestCancelsTheBlock(_ broker: TicketBroker) async throws {
    let closing = try TicketBroker.fromEnv(drainTimeout: 60)
    let error = await failure {
        try await closing.hold(key: "k") { ticket in
            Task { try await closing.shutdown() }
            try await sleepUntilCancelled(ticket)
        }
    }
    check(isNotHeld(error, because: "its block was cancelled"))
    check(try await holders(broker, "k") == 0)
}

/// The script looks for the warning about the key `hidden`.
func errorOfTheBlockTakesPrecedence(_ broker: TicketBroker) async throws {
    check(await failure { try await broker.hold(key: "k") { _ in throw WorkError() } } is WorkError)
    check(try await holders(broker, "k") == 0)
    let error = await failure {
        try await broker.hold(key: "hidden") { ticket in
            try await broker.release(key: ticket.key(), token: ticket.token())
            throw WorkError()
        }
    }
    check(error is WorkError)
}

func minimumHoldOutlastsASuccessAndAFailure(_ broker: TicketBroker) async throws {
    let options = HoldOptions(holdAtLeast: 200)
    check(try await broker.tryHold(key: "succeeded", options: options) { _ in true } == true)
    check(await failure { try await broker.tryHold(key: "failed", options: options) { _ in throw WorkError() } } is WorkError)
    for key in ["succeeded", "failed"] {
        check(try await broker.tryHold(key: key) { _ in true } == nil)
    }
}

actor Counter {
    var count = 0

    func blockRunsOnTheActor(_ broker: TicketBroker) async throws {
        try await broker.hold(key: "k") { _ in
            self.assertIsolated()
            self.count += 1
        }
        check(count == 1)
    }
}

let broker = try TicketBroker.fromEnv()
try await Counter().blockRunsOnTheActor(broker)
try await holdRenewsAndReturnsTheResult(broker)
try await tryHoldSkipsOnlyAHeldKey(broker)
try await cancellationLeavesTheQueue(broker)
try await cancellationStopsTheBlockBeforeTheRelease(broker)
try await lossCancelsTheBlockAndNotItsCaller(broker)
try await stopRequestCancelsTheBlock(broker)
try await errorOfTheBlockTakesPrecedence(broker)
try await minimumHoldOutlastsASuccessAndAFailure(broker)
try await broker.shutdown()
