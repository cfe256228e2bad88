import EventLoop
import KVBase
import RPC
import SystemdSupport
import WireProtocol

/// Keeps the newest copy of the metadata that a controller has sent, and hands it to `kvctl metadata recover`.
final class MetadataCopyStore {
    private static let retryDelay = Nanoseconds.seconds(10)

    private let context: NodeContext
    private let disks: [Disk]
    /// The newest copy on disk.
    private var stored: (header: MetadataCopy.Header, disk: Disk)?
    /// The newest copy that was accepted, whether or not it is on disk yet.
    private var newest: MetadataCopy.Header?
    /// The next copy to write. A newer one takes its place while the disk is busy.
    private var waiting: MetadataCopy?
    /// Whether a write is running, or waits for its retry.
    private var isWriting = false

    /// Reads the disks' copies, blocking. A damaged one counts as missing, so that the next copy replaces it.
    init(_ context: NodeContext, disks: [Disk]) {
        (self.context, self.disks) = (context, disks)
        for disk in disks {
            do throws(DatabaseError) {
                guard let header = try MetadataCopyFile.read(in: disk.path)?.header,
                    accepts(header)
                else { continue }
                (stored, newest) = ((header, disk), header)
            } catch {
                context.log.warning(
                    "cannot read the copy of the metadata", [LogField("reason", error.message)])
            }
        }
    }

    private func accepts(_ header: MetadataCopy.Header) -> Bool {
        header.cluster == context.cluster.identity.cluster
            && newest.map(header.supersedes) != false
    }

    // MARK: Storing

    func receive(_ copy: MetadataCopy) {
        guard accepts(copy.header) else { return }
        (newest, waiting) = (copy.header, copy)
        if !isWriting { writeNext() }
    }

    private func writeNext() {
        isWriting = waiting != nil
        guard let copy = waiting else { return }
        // The last free space of a disk is reserved for deletions.
        guard let disk = disks.first(where: { $0.failure == nil && !$0.isSpent }) else {
            return retryLater()
        }
        let directory = disk.path
        context.jobs.fetch(on: disk.worker) {
            Result { () throws(DatabaseError) in try MetadataCopyFile.write(copy, in: directory) }
        } then: { [unowned self] result in
            if case .failure(let error) = result {
                context.log.warning(
                    "cannot store the copy of the metadata", [LogField("reason", error.message)])
                return retryLater()
            }
            stored = (copy.header, disk)
            if waiting?.header == copy.header { waiting = nil }
            writeNext()
        }
    }

    private func retryLater() {
        context.loop.schedule(after: Self.retryDelay) { [unowned self] in writeNext() }
    }

    // MARK: Serving

    /// Responds to a `metadataCopyRequest`. If the file cannot be read, the connection closes with that error.
    func send(withObject: Bool, on connection: RPCConnection) {
        guard let stored else { return connection.send(.metadataCopy) { _ in } }
        guard withObject else {
            return Self.send(MetadataCopy(header: stored.header, object: []), on: connection)
        }
        let directory = stored.disk.path
        context.jobs.fetch(on: stored.disk.worker) {
            Result { () throws(DatabaseError) in try MetadataCopyFile.read(in: directory) }
        } then: { result in
            switch result {
            case .success(let copy?): Self.send(copy, on: connection)
            case .success(nil): connection.send(.metadataCopy) { _ in }
            case .failure(let error): connection.close(error)
            }
        }
    }

    private static func send(_ copy: MetadataCopy, on connection: RPCConnection) {
        for offset in stride(from: 0, to: max(1, copy.object.count), by: MetadataCopy.pieceBytes) {
            connection.send(.metadataCopy) { copy.encodePiece(at: offset, into: &$0) }
        }
    }
}
