import KVBase
import OperatorClient
import RESP

/// A connection to a router, used by imports and exports of tables and keys. It reconnects and retries after transient
/// errors, because a transfer can take hours and daemons restart.
final class RouterSession {
    /// How long transient errors are retried.
    private static let retrySecondsMax = 60.0
    private static let pauseMilliseconds = 200

    private let cluster: Cluster
    private let connect: () throws(Failure) -> RouterConnection
    private let verify: (RouterConnection) throws(Failure) -> Void
    private var router: RouterConnection?
    private let signals = SignalWatch()
    private var hasReportedQuota = false

    /// `connect` opens a connection. `verify` runs after each successful call and each quota wait, and may throw.
    init(
        _ cluster: Cluster, connect: @escaping () throws(Failure) -> RouterConnection,
        verify: @escaping (RouterConnection) throws(Failure) -> Void = { _ in }
    ) {
        self.verify = verify
        self.cluster = cluster
        self.connect = connect
    }

    /// The deadline of a request that is sent now.
    var deadline: Deadline { cluster.deadline }

    /// Returns the router connection, opening it if necessary. A failure to connect is not retried.
    @discardableResult
    func reach() throws(Failure) -> RouterConnection {
        if let router { return router }
        let new = try connect()
        router = new
        return new
    }

    /// Returns the result of `body`, which is retried on a new connection after a transient error. After a quota
    /// refusal it is retried without a time limit on the same connection, so `body` must read all its replies before it
    /// throws.
    func call<Result>(
        _ body: (RouterConnection) throws(ClientError) -> Result
    ) throws(Failure) -> Result {
        var failingSince: UInt64?
        while true {
            let failure: Failure
            do throws(Failure) {
                let router = try reach()
                let result: Result
                do throws(ClientError) {
                    result = try body(router)
                } catch {
                    guard error.isOverQuota else { throw Failure(error) }
                    try waitForQuota(error)
                    try verify(router)
                    failingSince = nil
                    continue
                }
                try verify(router)
                return result
            } catch {
                failure = error
            }
            // A router retries for about as long as its clients wait. Earlier commands must not take effect after
            // the next ones.
            let mayBeInFlight = router != nil && failure.code != .unhealthy
            let pause =
                mayBeInFlight ? Int(min(cluster.timeout, 60) * 1_000) : Self.pauseMilliseconds
            // The connection may have unread replies.
            router = nil
            let now = Deadline.now()
            let since = failingSince ?? now
            failingSince = since
            guard failure.isTransient,
                Double(now - since) / 1e9 < Self.retrySecondsMax
            else { throw failure }
            try signals.check(after: pause, "interrupted while retrying: \(failure.message)")
        }
    }

    /// Sends `commands` as one pipeline, and returns a result for each. Transient errors are `.failure`, and permanent
    /// errors are `.success` with an error reply. Each reply may take the request timeout plus `extraSeconds`.
    func exchange(
        _ commands: [[Bytes]], _ router: RouterConnection, extraSeconds: Double = 0
    ) throws(ClientError) -> [Result<RESPReply, ClientError>] {
        var encoded: Bytes = []
        for command in commands { CommandEncoder.append(command, to: &encoded) }
        try router.send(encoded, deadline: cluster.deadline)
        var results: [Result<RESPReply, ClientError>] = []
        for _ in commands {
            do throws(ClientError) {
                let deadline = Deadline(seconds: cluster.timeout + extraSeconds)
                results.append(.success(try router.receive(deadline: deadline)))
            } catch {
                switch error.kind {
                case .answered(.unavailable), .answered(.overloaded), .answered(.unknownOutcome):
                    results.append(.failure(ClientError(.answered(.unavailable), error.message)))
                case .answered(.unauthenticated): throw error
                case .answered: results.append(.success(.error(error.message)))
                default: throw error
                }
            }
        }
        return results
    }

    /// Like `exchange`, but throws after a transient error of any command.
    func sequence(
        _ commands: [[Bytes]], _ router: RouterConnection, extraSeconds: Double = 0
    ) throws(ClientError) -> [RESPReply] {
        try exchange(commands, router, extraSeconds: extraSeconds).map {
            (result) throws(ClientError) in try result.get()
        }
    }

    /// Runs `commands`, which only read, in one transaction, and returns the reply to EXEC.
    func readAtomically(_ commands: [[Bytes]]) throws(Failure) -> RESPReply {
        let all = [redis("UNWATCH"), redis("MULTI")] + commands + [redis("EXEC")]
        return try call { (router) throws(ClientError) in
            // The leader may compute for `program.time`, and the reply can have over 100 MiB.
            try sequence(all, router, extraSeconds: 60)[all.count - 1]
        }
    }

    /// Returns the router's error if the user lacks a permission for `write`, which is not run.
    func denial(of write: [Bytes]) throws(Failure) -> String? {
        let results = try call { (router) throws(ClientError) in
            try queueAndDiscard([write], router)
        }
        // Other errors say nothing about permissions, which are checked first: a transaction refuses KV.CREATE.
        for case .success(.error(let message)) in results
        where message.prefix(while: { $0 != " " }) == "NOPERM" {
            return message
        }
        return nil
    }

    /// Checks write permissions without writing: queues `writes` in a transaction, where the router checks them, and
    /// then discards it. Returns the replies to the writes, or an empty array if the router is too old for
    /// transactions, and so has no users.
    func queueAndDiscard(
        _ writes: [[Bytes]], _ router: RouterConnection
    ) throws(ClientError) -> [Result<RESPReply, ClientError>] {
        // Outside a transaction the writes would take effect, so they are not pipelined with MULTI.
        if case .error = try sequence([redis("MULTI")], router)[0] { return [] }
        return try exchange(writes + [redis("DISCARD")], router).dropLast()
    }

    private func waitForQuota(_ refusal: ClientError) throws(Failure) {
        if !hasReportedQuota { Terminal.say("slowing down: \(refusal.message)") }
        hasReportedQuota = true
        try signals.check(after: Self.pauseMilliseconds, "interrupted while throttled by a quota")
    }
}

extension ClientError {
    var isOverQuota: Bool { message.hasPrefix("TRYAGAIN quota exceeded") }
}
