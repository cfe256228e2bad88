// Decides when a failed read from a backup is retried, and when the restore fails.

import KVBase

/// Tracks the failed reads from the backup for one restoring shard since the last success, to decide when to retry and
/// when the failure is permanent.
public struct BackupReadRetries: Sendable {
    private static let pauseMin = Nanoseconds.seconds(1)
    private static let pauseMax = Nanoseconds.seconds(60)
    /// How long errors such as denied access are retried before they count as permanent. It is enough for a network
    /// mount to show new objects, or for kvctl to renew credentials.
    private static let patience = Nanoseconds.seconds(120)

    public private(set) var notBefore = Instant.origin
    /// The latest error's message; empty if there is none.
    public private(set) var problem = ""
    public private(set) var isPermanent = false
    private var failures = 0
    private var hasSeenLoss = false
    private var refusedSince: Instant?

    public init() {}

    /// Records a failed read, and delays the next with exponential backoff. Sets `isPermanent` on the second
    /// `malformed` error (missing or damaged objects), or once other errors have lasted for `patience`. Outages and
    /// timeouts never become permanent.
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
