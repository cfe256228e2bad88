// Decides when a failed read from a backup is retried, and when the restore fails.

import KVBase

/// The failures of one shard's reader since its last success.
public struct BackupReadRetries: Sendable {
    private static let pauseMin = Nanoseconds.seconds(1)
    private static let pauseMax = Nanoseconds.seconds(60)
    /// How long refusals are retried: enough for a network mount to show new objects, or for kvctl to renew
    /// credentials.
    private static let patience = Nanoseconds.seconds(120)

    public private(set) var notBefore = Instant.origin
    /// The latest error's message; empty if there is none.
    public private(set) var problem = ""
    public private(set) var isPermanent = false
    private var failures = 0
    private var hasSeenLoss = false
    private var refusedSince: Instant?

    public init() {}

    /// Records a failed read and delays the next. A second `malformed` error (missing or damaged objects) is permanent.
    public mutating func fail(_ error: DatabaseError, now: Instant) {
        notBefore = now + min(Self.pauseMin * (1 << UInt64(min(failures, 6))), Self.pauseMax)
        // The next plan avoids a damaged object, so backing off would not help.
        if error.fault != .damaged { failures += 1 }
        guard !isPermanent else { return }
        problem = error.message
        switch error.code {
        // An outage says nothing about the backup.
        case .unavailable, .overloaded, .deadlineExceeded: refusedSince = nil
        // One listing can race with compaction.
        case .malformed: isPermanent = exchange(&hasSeenLoss, with: true)
        default:
            let since = refusedSince ?? now
            refusedSince = since
            isPermanent = now - since >= Self.patience
        }
    }
}
