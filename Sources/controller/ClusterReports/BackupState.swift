// The state of the backup services, as reports need it.

import ControllerCore
import KVBase

public struct MetadataBackupState {
    let destination: String
    let lagMillis: UInt64
    /// Whether the backup is running and has stored something.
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
    /// The progress within `stage`: records while encoding, and bytes in the later stages.
    let done: Int
    let total: Int

    public init(_ stage: Stage, done: Int, total: Int) {
        (self.stage, self.done, self.total) = (stage, done, total)
    }
}

public struct DataBackupState {
    /// The time between inspections of the data backup while some table has no current recovery point.
    public static let holesInterval = Nanoseconds.seconds(60)

    let destination: String
    let isEncrypted: Bool
    /// The result of the last successful inspection of the backup's contents.
    public var summary: DataBackupSummary?
    /// Why the last inspection of the backup failed, or nil if it did not.
    public var problem: String?
    /// If the backup destination was found emptied, the time of the last inspection before that, in Unix milliseconds.
    public var emptiedAfter: UInt64?
    /// For each group, the log index of a reported upload gap that proved harmless, because every table was still
    /// restorable.
    public var harmlessGaps: [GroupID: LogIndex] = [:]

    public init(destination: String, isEncrypted: Bool) {
        (self.destination, self.isEncrypted) = (destination, isEncrypted)
    }
}

/// The result of inspecting the data backup.
public struct DataBackupSummary: Sendable {
    /// The inspection time and the oldest restorable time (0 if unknown), in Unix milliseconds.
    public var at: UInt64
    public var oldest: UInt64 = 0
    public var objects = 0
    public var bytes: UInt64 = 0
    /// The key ranges that cannot be restored to their current state.
    public var holes: [BackupHole] = []
    /// Restorable key ranges that need a new full copy, so that their deleted records can expire.
    public var renewals: [BackupHole] = []
    /// Why some expired objects were not deleted, or nil.
    public var retentionProblem: String?
    /// Describes data that nodes uploaded but this machine cannot find, or nil.
    public var sharingProblem: String?
    /// Describes objects that are in an archive storage class and so cannot be read, or nil.
    public var storageClassProblem: String?
    public var destinationProblem: String? { sharingProblem ?? storageClassProblem }
    /// Whether more of the backup's objects are due to be merged than one maintenance round handles, so that the next
    /// round should start at once.
    public var hasMore = false
    public var hadCatalogue = true

    public init(at: UInt64) { self.at = at }
}
