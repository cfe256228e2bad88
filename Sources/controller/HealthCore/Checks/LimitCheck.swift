// RK022, RK085, RK086: a limit is near.

import TelemetryCore

/// Reports resource limits. One that is only near is a caution, which changes no exit code.
public struct LimitCheck: Sendable {
    private let percent: UInt64

    public init(percent: UInt64) { self.percent = percent }

    private func isNear(_ used: UInt64, _ limit: UInt64) -> Bool {
        used.percent(of: limit) >= percent
    }

    public func disk(freeBytes: UInt64, totalBytes: UInt64, isFull: Bool) -> FindingSeverity? {
        if isFull || freeBytes < totalBytes / 20 { return .warning }
        return isNear(totalBytes - min(freeBytes, totalBytes), totalBytes) ? .caution : nil
    }

    /// Returns a caution if the number of tables is near `limit`, a notice if it is near or above half of `limit`, and
    /// otherwise nil. At half of the limit, large hashes are no longer converted to tables, which not every cluster
    /// needs.
    public func tables(_ count: UInt64, limit: UInt64) -> Finding? {
        guard isNear(count, limit / 2) else { return nil }
        return Finding(
            .tableLimit, isNear(count, limit) ? .caution : .notice,
            text:
                "the cluster has \(count) of at most \(limit) tables; from \(limit / 2), large hashes "
                + "are no longer converted to tables",
            advice: "drop unused tables, or combine small ones under key prefixes")
    }

    /// Returns a finding if a daemon is near its limit on client connections or on file descriptors. Connections use
    /// descriptors, so only the fuller of the two is reported.
    public func resources(
        of daemon: Subject, connections: ResourceUsage?, descriptors: ResourceUsage?
    ) -> Finding? {
        func fill(_ usage: ResourceUsage?) -> UInt64 {
            usage.map { $0.used.percent(of: $0.limit) } ?? 0
        }
        let isConnections = fill(connections) >= fill(descriptors)
        guard let usage = isConnections ? connections : descriptors, isNear(usage.used, usage.limit)
        else { return nil }
        return Finding(
            .connectionLimit, usage.used >= usage.limit ? .impaired : .caution, about: [daemon],
            text: "\(daemon.name) uses \(usage.used) of \(usage.limit) "
                + (isConnections ? "client connections" : "file descriptors"),
            advice: isConnections
                ? "look for leaked connections with CLIENT LIST; raise clients.max and the open file limit, or add a router"
                : "raise its open file limit (LimitNOFILE) and restart it",
            isKnownError: !isConnections && usage.used >= usage.limit)
    }
}
