// `hold` and `tryHold`. The core makes every decision; this file connects its steps to task cancellation.

extension TicketBroker {
    /// Runs `work` under the lock `key`, and returns its result unless the lock was lost.
    ///
    /// By default, the call waits up to 60 s, resolves an acquire that gets no response, and auto-renews a 30 s lease
    /// while `work` runs on the caller's actor. Work that hangs therefore keeps the lock, up to `keep` or the server's `--max-hold`.
    ///
    /// Cancelling the calling task leaves the queue, or cancels `work`. A loss or `shutdown` also cancels `work`. The
    /// lock stays held until `work` has ended. A release that fails without a loss only logs a warning.
    ///
    /// - Throws: `TicketError.NotHeld` if the lock was lost, or if `work` threw `CancellationError` after a stop request.
    ///   The work may still have committed. Any other error of `work` takes precedence. Before `work` starts:
    ///   `CancellationError`, or an error of `Acquire.ticket`.
    public func hold<T: Sendable>(
        key: String,
        options: HoldOptions = HoldOptions(),
        isolation: isolated (any Actor)? = #isolation,
        _ work: @escaping (Ticket) async throws -> T
    ) async throws -> T {
        let steps = try await HoldSteps.acquire { .one(broker: self, key: key, options: options) }
        return try await steps.run(isolation) { try await work(steps.ticket()) }
    }

    /// Like the single-key form, for 1 to 256 exclusive locks. It acquires all of them or none, and cannot deadlock.
    public func hold<T: Sendable>(
        keys: [String],
        options: HoldOptions = HoldOptions(),
        isolation: isolated (any Actor)? = #isolation,
        _ work: @escaping (Tickets) async throws -> T
    ) async throws -> T {
        let steps = try await HoldSteps.acquire { .all(broker: self, keys: keys, options: options) }
        return try await steps.run(isolation) { try await work(steps.tickets()) }
    }

    /// Like `hold`, but returns `nil` if the lock is still held after the wait, which is 0 by default. An outage is an
    /// error, not a skip. With `holdAtLeast`, a job that several hosts schedule runs once.
    public func tryHold<T: Sendable>(
        key: String,
        options: HoldOptions = HoldOptions(),
        isolation: isolated (any Actor)? = #isolation,
        _ work: @escaping (Ticket) async throws -> T
    ) async throws -> T? {
        var options = options
        options.wait = options.wait ?? 0
        let steps: HoldSteps
        do {
            steps = try await HoldSteps.acquire { .one(broker: self, key: key, options: options) }
        } catch TicketError.Timeout {
            return nil
        }
        return try await steps.run(isolation) { try await work(steps.ticket()) }
    }
}

extension HoldSteps {
    /// Returns once the block has started.
    fileprivate static func acquire(_ submit: () -> HoldSteps) async throws -> HoldSteps {
        try Task.checkCancellation()
        let steps = submit()
        do {
            try await withTaskCancellationHandler {
                repeat { try await steps.join() } while try !steps.start()
            } onCancel: {
                try? steps.cancel()
            }
        } catch TicketError.Cancelled {
            throw CancellationError()
        }
        return steps
    }

    fileprivate func run<T: Sendable>(
        _ isolation: isolated (any Actor)?,
        _ work: @escaping () async throws -> T
    ) async throws -> T {
        let locks = try tickets()
        let signal = try locks.monitor()
        // The block has its own task, because a cancellation is final, and a loss must not cancel the caller.
        let block = Task {
            // The capture keeps the task on the caller's actor.
            _ = isolation
            return try await work()
        }
        Task(priority: .high) {
            if (try? await signal.lost()) != false { block.cancel() }
        }
        let result = await withTaskCancellationHandler {
            await block.result
        } onCancel: {
            locks.requestStop()
            block.cancel()
        }
        switch result {
        case .success:
            try await end(ending: .returned)
        case .failure(is CancellationError) where signal.isLost() && !Task.isCancelled:
            try await end(ending: .cancelled)
        case .failure:
            // The core logs a loss.
            try? await end(ending: .failed)
        }
        return try result.get()
    }
}
