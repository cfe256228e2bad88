// Whether the log of an owner of a quorum table is shorter than the controller has seen it.

import KVBase

public struct RollbackCheck: Sendable {
    /// The index at which each log ended at startup, kept until the controller first admits the node.
    private var unverified: [ReplicaID: LogIndex] = [:]

    public init() {}

    public func isPending(_ replica: ReplicaID) -> Bool { unverified[replica] != nil }

    public mutating func didRecover(_ replica: ReplicaID, logEnd: LogIndex) {
        unverified[replica] = logEnd
    }

    /// Returns whether the replica's log at startup ended below `remembered`, the last index known to the controller.
    /// Only the first call for a replica can return true, because later the controller also knows what this process has
    /// logged.
    public mutating func isRolledBack(_ replica: ReplicaID, remembered: LogIndex) -> Bool {
        unverified.removeValue(forKey: replica).map { $0 < remembered } ?? false
    }
}
