// Establishes that the source of an import is complete and current, and that it stays the same.

import RecordFiles

struct SourceMonitor {
    /// How long to wait for a replica to hear from its primary, which by default pings every 10 s.
    private static let pingWaitMilliseconds = 25_000
    private static let pollMilliseconds = 100

    /// Why the source may be incomplete or outdated, or nil if it is known to be neither.
    let problem: SourceStatus.Problem?
    private let source: RedisSource
    private let initial: SourceStatus

    init(_ source: RedisSource) throws(Failure) {
        self.source = source
        var status = try source.status()
        var isCurrent = !status.isReplica
        // A link stays up for a minute after a network failure, so only new data shows that a replica is current.
        if !isCurrent, status.problem == nil {
            Terminal.say("the source is a replica: waiting until it hears from its primary")
            let (offset, signals) = (status.replicationOffset, SignalWatch())
            for _ in 0..<Self.pingWaitMilliseconds / Self.pollMilliseconds
            where !isCurrent && status.problem == nil {
                try signals.check(after: Self.pollMilliseconds)
                status = try source.status()
                isCurrent = status.replicationOffset != offset
            }
        }
        initial = status
        problem = status.problem ?? (isCurrent ? nil : .silentPrimary)
    }

    /// Returns the source's status. Throws if its role or replication state has changed since the
    /// start.
    @discardableResult
    func confirm() throws(Failure) -> SourceStatus {
        let status = try source.status()
        guard let change = status.change(since: initial) else { return status }
        throw Failure(
            .failure,
            "the source changed during the import, so the copy may be incomplete: \(change)")
    }
}
