// The metadata group's log and its storage. The simulator replaces both.

import KVBase
import MetadataCore
import ReplicatedLog
import ReplicationCore
import Threads

/// The part of `ReplicatedLog` that a controller uses, with the same contracts.
public protocol MetadataLog: AnyObject {
    var onDurable: @Sendable (Result<UInt64, DatabaseError>) -> Void { get set }
    var hasStaged: Bool { get }
    var mark: LogMark { get }
    var writeLatency: LogWriteLatency { get }

    func stage(group: GroupID, replica: ReplicaID, persist: Persist)
    func submit() throws(DatabaseError) -> UInt64?
    func release(group: GroupID, upTo position: LogPosition)
    func takeWarning() -> String?
    func probe()
    func close()
}

extension ReplicatedLog: MetadataLog {}

/// Creates and opens the log of a metadata replica. Both calls block.
public protocol MetadataLogStorage: Sendable {
    /// Creates an empty log for `replica`, durable on return.
    func create(in directory: String, replica: ReplicaID) throws(DatabaseError)

    /// Recovers an existing log. `didSync` receives the duration of each sync, on any thread.
    func open(
        in directory: String, didSync: @escaping @Sendable (Nanoseconds) -> Void
    ) throws(DatabaseError) -> (any MetadataLog, [RecoveredGroup])
}

/// Stores the log in segment files.
public struct MetadataLogFiles: MetadataLogStorage {
    private var options = LogOptions()

    public init() { options.segmentBytes = 8 << 20 }

    public func create(in directory: String, replica: ReplicaID) throws(DatabaseError) {
        let (log, _) = try ReplicatedLog.open(directory: directory, options: options)
        defer { log.close() }
        log.stageCreation(group: MetadataReplica.group, replica: replica)
        let written = Latch<Result<UInt64, DatabaseError>>()
        log.onDurable = { written.open($0) }
        _ = try log.submit()
        _ = try written.wait().get()
    }

    public func open(
        in directory: String, didSync: @escaping @Sendable (Nanoseconds) -> Void
    ) throws(DatabaseError) -> (any MetadataLog, [RecoveredGroup]) {
        var options = options
        options.expectExisting = true
        options.waitsForSpace = true
        options.operations.synchronize = { file in
            let began = Instant.monotonic
            let code = FileOperations.system.synchronize(file)
            if code == 0 { didSync(Instant.monotonic - began) }
            return code
        }
        let (log, groups) = try ReplicatedLog.open(directory: directory, options: options)
        return (log, groups)
    }
}
