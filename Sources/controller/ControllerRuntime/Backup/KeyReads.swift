import AdminAPI
import ControllerCore
import DataBackup
import EventLoop
import Glibc
import KVBase
import ReplicationCore
import ShardCore
import Synchronization

/// Tracks the open reads of Redis keys from the data backup, one per connection. It reads one page ahead of each client
/// on a background thread, and is itself confined to the event loop thread.
final class KeyReads {
    typealias Filter = @Sendable (Bytes) -> Bool

    private struct Read {
        let database: DatabaseID
        let recoveryPoint: Sequencer
        let worker: Worker
        var page: Result<KeyPageView, DatabaseError>?
    }

    /// Limits the concurrent reads, each of which may hold the changes of two `StateReader`s in memory.
    private static let readsMax = 4

    private let threads: BackgroundJobs
    private var reads: [ConnectionID: Read] = [:]

    init(_ loop: EventLoop) { threads = BackgroundJobs(loop) }

    /// The recovery points of the open reads, which backup retention must not delete.
    var recoveryPoints: [Sequencer] { reads.values.map(\.recoveryPoint) }

    /// Opens a read of keys from the backup, replacing the connection's previous one. Call the returned function to
    /// start it, with the commit positions that the backup must reach if the query refers to a flush or drop.
    func open(
        _ query: ArchivedKeys.Query, in archive: DataArchive, for connection: ConnectionID,
        mayRead: @escaping Filter
    ) throws(DatabaseError) -> ([GroupID: LogPosition]) -> Void {
        end(connection)
        guard reads.count < Self.readsMax else {
            throw DatabaseError(
                .overloaded,
                "\(Self.readsMax) commands are already reading keys from the backup; wait for one to finish"
            )
        }
        let worker = Worker(query, archive)
        // Only the worker finds out how long ago a flush or drop was.
        reads[connection] = Read(
            database: query.database,
            recoveryPoint: query.deletion == nil ? query.recoveryPoint : .zero, worker: worker)
        return { [unowned self] committed in
            guard reads[connection]?.worker === worker else { return }
            worker.expect(committed)
            readAhead(worker, for: connection, mayRead)
        }
    }

    /// Returns the connection's next page of keys, or an empty page if it is not ready yet. It then starts reading the
    /// following page, with the permission check that `filter` returns, or ends the read after the last page or an
    /// error.
    func popPage(
        for connection: ConnectionID, filter: (DatabaseID) -> Filter
    ) throws(DatabaseError) -> KeyPageView {
        guard let read = reads[connection] else {
            throw DatabaseError(
                .unavailable, "the read from the backup was interrupted by a controller failover")
        }
        guard let result = read.page else { return KeyPageView() }
        if case .success(let page) = result, !page.isLast {
            readAhead(read.worker, for: connection, filter(read.database))
        } else {
            end(connection)
        }
        return try result.get()
    }

    func end(_ connection: ConnectionID) {
        guard let worker = reads.removeValue(forKey: connection)?.worker else { return }
        worker.stop()
        // Freeing its memory would stall the loop.
        threads.run("read-keys", { worker.release() }, { _ in })
    }

    func endAll() {
        for connection in Array(reads.keys) { end(connection) }
    }

    func close() {
        endAll()
        threads.close()
    }

    private func readAhead(
        _ worker: Worker, for connection: ConnectionID, _ mayRead: @escaping Filter
    ) {
        reads[connection]?.page = nil
        threads.run("read-keys") { () throws(DatabaseError) in
            try worker.nextPage(mayRead)
        } _: { [unowned self] result in
            if reads[connection]?.worker === worker { reads[connection]?.page = result }
        }
    }

    private final class Worker: Sendable {
        /// The most consecutive attempts of a read that fails with an error other than `.unavailable` or `.refused`.
        /// Each retry reloads the catalog.
        private static let attemptsMax = 8

        private let keys: Mutex<ArchivedKeys?>
        private let isStopped = Atomic(false)

        init(_ query: ArchivedKeys.Query, _ archive: DataArchive) {
            keys = Mutex(ArchivedKeys(query, in: archive))
        }

        func expect(_ committed: [GroupID: LogPosition]) { keys.withLock { $0?.expect(committed) } }

        func stop() { isStopped.store(true, ordering: .relaxed) }

        func release() { keys.withLock { $0 = nil } }

        func nextPage(_ mayRead: Filter) throws(DatabaseError) -> KeyPageView {
            var failures = 0
            var firstFailure = Instant.origin
            while !isStopped.load(ordering: .relaxed) {
                do throws(DatabaseError) {
                    let page = try keys.withLock { (keys) throws(DatabaseError) in
                        try keys?.advance(mayRead: mayRead)
                    }
                    if let page { return page }
                    failures = 0
                } catch {
                    let now = EventLoop.monotonicNow()
                    if failures == 0 { firstFailure = now }
                    failures += 1
                    if error.code == .unavailable {
                        // The latest writes may still be on their way to the backup.
                        guard now - firstFailure < Watermarks.timeout else {
                            throw error
                        }
                        usleep(250_000)
                    } else if error.code == .refused || failures >= Self.attemptsMax {
                        throw error
                    }
                }
            }
            throw DatabaseError(.unavailable, "the read from the backup was cancelled")
        }
    }
}
