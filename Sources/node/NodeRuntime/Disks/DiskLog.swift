// What a node needs of a disk's write-ahead log.

import KVBase
import ReplicatedLog
import ReplicationCore
import StorageAPI

/// The write-ahead log of one disk, as the node uses it. `ReplicatedLog` implements it and documents the contract; the
/// simulator has an in-memory implementation.
protocol DiskLog: AnyObject {
    /// A job that verifies the log's checksums on the scrub's thread. Like `StorageEngine.scrub`, it returns false if
    /// the rate limiter stopped it, and throws if it finds damage.
    typealias ScrubJob = @Sendable (any ScrubRateLimiter) throws(DatabaseError) -> Bool

    var onDurable: @Sendable (Result<UInt64, DatabaseError>) -> Void { get set }
    var onWritten: @Sendable (_ wait: Nanoseconds, _ sync: Nanoseconds) -> Void { get set }

    func stageCreation(group: GroupID, replica: ReplicaID)
    func stageRemoval(group: GroupID)
    func stage(group: GroupID, replica: ReplicaID, persist: Persist)
    var hasStaged: Bool { get }
    func submit() throws(DatabaseError) -> UInt64?

    func release(group: GroupID, upTo position: LogPosition)
    func releaseAll(group: GroupID, committed: LogIndex) -> Bool
    func trim()
    var totalBytes: UInt64 { get }
    var bytesSinceOldestNeeded: UInt64 { get }

    var statistics: LogStatistics { get }
    var mark: LogMark { get }
    var writeLatency: LogWriteLatency { get }
    func probe()
    func takeWarning() -> String?
    var scrubJob: ScrubJob { get }
    func close()
}

extension ReplicatedLog: DiskLog {
    var scrubJob: ScrubJob {
        { [scrub] (limiter) throws(DatabaseError) in
            try scrub.run(willRead: limiter.willRead, didRead: limiter.didRead)
        }
    }
}
