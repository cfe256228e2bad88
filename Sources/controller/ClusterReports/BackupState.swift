// The state of the backup services, as reports need it.

import ControllerCore
import KVBase
import ShardCore

public struct MetadataBackupState {
    let destination: String
    let lagMillis: UInt64
    /// It is running and has stored something.
    let isEstablished: Bool
    let problem: String?

    public init(destination: String, lagMillis: UInt64, isEstablished: Bool, problem: String?) {
        (self.destination, self.lagMillis) = (destination, lagMillis)
        (self.isEstablished, self.problem) = (isEstablished, problem)
    }
}

public struct SnapshotProgress: Sendable {
    public enum Stage: Int, Sendable { case encoding, storing, readingBack }

    let stage: Stage
    /// Records while encoding, then bytes.
    let done: Int
    let total: Int

    public init(_ stage: Stage, done: Int, total: Int) {
        (self.stage, self.done, self.total) = (stage, done, total)
    }
}

public struct DataBackupState {
    /// Between inspections while some table has no current recovery point.
    public static let holesInterval = Nanoseconds.seconds(60)

    let destination: String
    let isEncrypted: Bool
    /// Of the last successful inspection.
    public var summary: DataBackupSummary?
    /// Why the last inspection failed.
    public var problem: String?
    /// The last inspection before the destination was found empty, in milliseconds since 1970.
    public var emptiedAfter: UInt64?
    /// Reported gaps after which a flush found every table restorable.
    public var harmlessGaps: [GroupID: LogIndex] = [:]

    public init(destination: String, isEncrypted: Bool) {
        (self.destination, self.isEncrypted) = (destination, isEncrypted)
    }
}

/// The result of inspecting the data backup.
public struct DataBackupSummary: Sendable {
    /// Milliseconds since 1970; `oldest`: how far back some table can go, 0 for not known.
    public var at: UInt64
    public var oldest: UInt64 = 0
    public var objects = 0
    public var bytes: UInt64 = 0
    /// Keys that cannot be had as they are now.
    public var holes: [BackupHole] = []
    /// Restorable keys that need new pages, so that their deleted records can expire.
    public var renewals: [BackupHole] = []
    /// Why not everything that is too old was deleted; nil when it was, or nothing is.
    public var retentionProblem: String?
    /// What nodes have stored and this machine does not find; nil when all is there.
    public var sharingProblem: String?
    /// Set while objects are in an archive storage class.
    public var storageClassProblem: String?
    public var placeProblem: String? { sharingProblem ?? storageClassProblem }
    /// More can be put together than one round does.
    public var hasMore = false
    public var hadCatalogue = true

    public init(at: UInt64) { self.at = at }
}
