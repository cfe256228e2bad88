// How a simulated cluster fails.

/// A class of invariants. Shrinking accepts a smaller run only if it violates the same rule.
public enum ClusterRule: String, Codable, Sendable {
    /// Votes, logs, leases and replica state within one group.
    case replication
    /// What the groups hold together, and which group may write a key.
    case ownership
    /// The replies that clients received.
    case history
    /// An error that no fault explains.
    case service
    case metadata
    /// What a restore returns, and which recovery points the data backup has.
    case backup
    /// Which replicas the controller removes, where it places new ones, and what it reports.
    case repair
    /// Something did not finish in time.
    case progress
    /// The process trapped or hung. Only `ForkedRun` reports this.
    case crash
}

public struct ClusterFailure: Error, Codable, Sendable, Equatable, CustomStringConvertible {
    public let rule: ClusterRule
    public let text: String
    /// Simulated milliseconds. Unknown after a crash.
    public let time: UInt64

    public var description: String {
        rule == .crash ? "\(rule): \(text)" : "\(rule) at \(time) ms: \(text)"
    }
}
