// A connection to any of the cluster's routers, for idempotent calls.

import KVBase
import OperatorClient

/// Reconnects and retries after transient errors: a transfer can take hours, and daemons restart.
final class RouterSession {
    /// How long transient errors are retried.
    private static let patienceSeconds = 60.0
    private static let pauseMilliseconds = 200

    private let cluster: Cluster
    private let connect: () throws(Failure) -> RouterConnection
    private let verify: (RouterConnection) throws(Failure) -> Void
    private var router: RouterConnection?
    private let signals = SignalWatch()
    private var hasReportedQuota = false

    /// `verify` runs after each call, and after each wait for a quota.
    init(
        _ cluster: Cluster, connect: @escaping () throws(Failure) -> RouterConnection,
        verify: @escaping (RouterConnection) throws(Failure) -> Void = { _ in }
    ) {
        self.verify = verify
        self.cluster = cluster
        self.connect = connect
    }

    /// Connects if necessary, without retries.
    @discardableResult
    func reach() throws(Failure) -> RouterConnection {
        if let router { return router }
        let new = try connect()
        router = new
        return new
    }

    /// Returns the result of `body`, which is called again on a new connection after a transient error.
    /// A quota is waited for without a time limit, on the same connection: `body` must have read all its replies.
    func call<Result>(
        _ body: (RouterConnection) throws(ClientError) -> Result
    ) throws(Failure) -> Result {
        var troubledSince: UInt64?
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
                    troubledSince = nil
                    continue
                }
                try verify(router)
                return result
            } catch {
                failure = error
            }
            // A router retries for about as long as its clients wait. Earlier commands must not take effect after
            // the next ones.
            let isOnItsWay = router != nil && failure.code != .unhealthy
            let pause = isOnItsWay ? Int(min(cluster.timeout, 60) * 1_000) : Self.pauseMilliseconds
            // The connection may have unread replies.
            router = nil
            let now = Deadline.now()
            let since = troubledSince ?? now
            troubledSince = since
            guard [.unreachable, .unhealthy, .timeout].contains(failure.code),
                Double(now - since) / 1e9 < Self.patienceSeconds
            else { throw failure }
            if signals.waitForStop(milliseconds: pause) {
                throw Failure(.interrupted, "interrupted while retrying: \(failure.message)")
            }
        }
    }

    private func waitForQuota(_ refusal: ClientError) throws(Failure) {
        if !hasReportedQuota { Terminal.say("slowing down: \(refusal.message)") }
        hasReportedQuota = true
        if signals.waitForStop(milliseconds: Self.pauseMilliseconds) {
            throw Failure(.interrupted, "interrupted while throttled by a quota")
        }
    }
}
