import EventLoop
import KVBase
import ReplicatedLog
import SystemdSupport

/// Detects, also across restarts, that etcd was emptied or restored from an older backup. It writes the file `seen` off
/// the loop, with one line: the cluster ID in hexadecimal, the last revision, and `etcd.prefix`. Revisions survive
/// every migration, so a lower one under the same prefix is an older state.
final class EtcdRollbackDetector {
    struct Record: Hashable, Sendable {
        var cluster: UInt64
        var revision: Revision
        var prefix: String
    }

    /// The time between two writes of the `seen` file. After a restart, a rollback that loses only changes since the
    /// last write goes unnoticed.
    private static let interval = Nanoseconds.seconds(10)

    private let path: String
    private let prefix: String
    private let log: ComponentLog
    private let jobs: BackgroundJobs
    private var isWriting = false
    private var writtenAt: Instant?
    private(set) var saved: Record?

    init(
        directory: String, prefix: String, loop: EventLoop, log: ComponentLog
    ) throws(DatabaseError) {
        path = directory + "/seen"
        self.prefix = prefix
        self.log = log
        jobs = BackgroundJobs(loop)
        if let bytes = try DurableFile.read(path) {
            guard let read = Record(String(decoding: bytes, as: UTF8.self)) else {
                throw DatabaseError(.storageFailed, "\(path) cannot be read")
            }
            saved = read.prefix == prefix ? read : nil
        }
    }

    /// Ends the background writes, and saves `last` as the last seen cluster and revision. If `last` is nil, the file
    /// stays as it is.
    func close(_ last: (cluster: UInt64, revision: Revision)?) {
        jobs.close()
        guard let last, last.cluster != 0 else { return }
        let new = Record(cluster: last.cluster, revision: last.revision, prefix: prefix)
        if new != saved { try? DurableFile.replace(path, with: new.encode()) }
    }

    /// Whether the last seen revision should be saved again: no write is running, and `interval` has passed.
    func isDue(_ now: Instant) -> Bool {
        guard !isWriting else { return false }
        return writtenAt.map { now - $0 >= Self.interval } ?? true
    }

    /// Returns why etcd's current `cluster` and `revision` show that it was emptied, replaced or rolled back since they
    /// were last saved. Nil if they are consistent with the saved state, or if none is saved.
    func objection(cluster: UInt64, revision: Revision) -> String? {
        guard let saved, saved.cluster != 0 else { return nil }
        let before =
            "it previously held cluster \(hex(saved.cluster)) at revision \(saved.revision.rawValue)"
        if revision == .none || cluster == 0 {
            return "the metadata in etcd under the prefix \(prefix) is gone: \(before)"
        }
        if cluster != saved.cluster {
            return "etcd holds cluster \(hex(cluster)) under the prefix \(prefix): \(before)"
        }
        guard revision < saved.revision else { return nil }
        return
            "the metadata in etcd under the prefix \(prefix) is at revision "
            + "\(revision.rawValue): \(before); was an older backup of etcd restored?"
    }

    /// Saves the cluster ID and revision to the `seen` file in the background, if they have changed.
    func record(cluster: UInt64, revision: Revision, now: Instant) {
        let new = Record(cluster: cluster, revision: revision, prefix: prefix)
        guard cluster != 0, new != saved else { return }
        writtenAt = now
        isWriting = true
        let (path, bytes) = (path, new.encode())
        jobs.run("etcd-seen") { () throws(DatabaseError) in
            try DurableFile.replace(path, with: bytes)
        } _: { [unowned self] result in
            isWriting = false
            switch result {
            case .success: saved = new
            case .failure(let error):
                log.warning(
                    "cannot save the last seen etcd revision to the data directory",
                    [LogField("reason", error.message)]
                )
            }
        }
    }
}

extension EtcdRollbackDetector.Record {
    fileprivate init?(_ text: String) {
        let words = text.split(separator: " ", maxSplits: 2)
        guard words.count == 3, let cluster = UInt64(hex: String(words[0]), count: 16),
            let revision = UInt64(words[1])
        else { return nil }
        self.init(
            cluster: cluster, revision: Revision(revision),
            prefix: String(words[2].prefix { $0 != "\n" }))
    }

    fileprivate func encode() -> Bytes {
        Bytes("\(hex(cluster)) \(revision.rawValue) \(prefix)\n".utf8)
    }
}
