// What a node needs of a disk's write-ahead log.

import KVBase
import ReplicatedLog
import ReplicationCore
import StorageAPI

/// `ReplicatedLog` documents the contract. The simulator has an in-memory implementation.
protocol DiskLog: AnyObject {
    /// Runs on the scrub's thread, with the result of `StorageEngine.scrub`.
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
