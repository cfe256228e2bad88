import EventLoop
import KVBase
import StorageAPI
import Threads
import WireProtocol

/// A disk's threads for bulk transfers. There are two, so that a pull overlaps the ingestion of the previous slice.
struct TransferThreads {
    let reader: WorkerThread
    let writer: WorkerThread

    init(disk: Int, budget: WorkerBudget) throws(DatabaseError) {
        reader = try budget.makeThread(name: "disk\(disk)-pull")
        writer = try budget.makeThread(name: "disk\(disk)-ingest")
    }

    func close() {
        reader.close()
        writer.close()
    }
}

/// Pulls and ingests records for all replicas of a node, outside the replication log. Unless it is cancelled, each pull
/// or ingestion calls its completion once, on the event loop, and never before the call that started it has returned.
final class Transfers {
    let server: PullServer
    private let context: NodeContext
    /// Returns the object that handles a kind of transfer for this node's running replica of a group, if any.
    private let endpoint: (GroupID, TransferKind) -> (any TransferEndpoint)?
    private var links: [NodeID: PullLink] = [:]

    init(
        _ context: NodeContext, replicas: any ReplicaLookup,
        endpoint: @escaping (GroupID, TransferKind) -> (any TransferEndpoint)?
    ) {
        (self.context, self.endpoint) = (context, endpoint)
        server = PullServer(context, replicas: replicas, endpoint: endpoint)
    }

    /// Fetches about `bytesMax` bytes of records from the replica of `group` on the node `source`, which may be this
    /// node. The checksums of blocks from another node are verified on the reader thread of `disk`.
    @discardableResult
    func pull(
        _ kind: TransferKind, of group: GroupID, query: Bytes, bytesMax: Int, from source: NodeID,
        into disk: Disk, then completion: @escaping (Result<Pulled, DatabaseError>) -> Void
    ) -> TransferTask {
        let task = TransferTask()
        let query = TransferMessage(kind: kind, group: group, body: query)
        let (loop, jobs) = (context.loop, context.jobs)
        func finish(_ result: Result<Pulled, DatabaseError>) {
            loop.schedule(after: .zero) { if !task.isCancelled { completion(result) } }
        }
        if source == context.cluster.node {
            server.read(query, bytesMax: bytesMax, for: source, then: finish)
        } else if let link = link(to: source) {
            link.pull(query, bytesMax: bytesMax) { response in
                guard !task.isCancelled else { return }
                jobs.fetch(
                    on: disk.transferThreads.reader,
                    { Result { () throws(DatabaseError) in try response.get().verified() } },
                    then: finish)
            }
        } else {
            finish(.failure(DatabaseError(.unavailable, "node \(source) is not reachable")))
        }
        return task
    }

    /// Writes a slice of records to `engine` on the disk's writer thread, in the order of the calls. `afterwards` runs
    /// on that thread once the slice is durable.
    @discardableResult
    func ingest(
        _ slice: Slice, into engine: any StorageEngine, on disk: Disk,
        replaces: (@Sendable (UnsafeRawBufferPointer, UnsafeRawBufferPointer) -> Bool)? = nil,
        afterwards: (@Sendable () throws(DatabaseError) -> Void)? = nil,
        then completion: @escaping (DatabaseError?) -> Void
    ) -> TransferTask {
        if slice.blocks.count > 1 { disk.expectSlices(in: engine) }
        let permit = IngestPermit()
        let task = TransferTask(permit: permit)
        context.jobs.fetch(on: disk.transferThreads.writer) { () -> DatabaseError? in
            do throws(DatabaseError) {
                if try engine.ingest(slice, permit: permit, replaces: replaces) {
                    try afterwards?()
                }
                return nil
            } catch {
                return error
            }
        } then: { (error: DatabaseError?) in
            engine.didIngest(slice)
            if let error, error.fault != nil { disk.report(error) }
            // Slices can use up the free space between two regular measurements.
            if disk.failure == nil { disk.measure() }
            if !task.isCancelled { completion(error) }
        }
        return task
    }

    /// Sends a transfer notice to the replica of `group` on the node `target`, over the replication connection. The
    /// notice may be lost.
    func notify(_ kind: TransferKind, of group: GroupID, at target: NodeID, _ body: Bytes) {
        let notice = TransferMessage(kind: kind, group: group, body: body)
        context.peers.send(.transferNotice, to: target) { notice.encode(into: &$0) }
    }

    func receive(notice: TransferMessage, from sender: NodeID) throws(DatabaseError) {
        try endpoint(notice.group, notice.kind)?.receive(notice: notice.body, from: sender)
    }

    /// Closes the pull links that are unused or unresponsive. Call it every second.
    func closeSilentLinks() {
        for (_, link) in links.sortedByKey { link.closeIfSilent() }
        links = links.filter { !$0.value.isClosed }
    }

    private func link(to source: NodeID) -> PullLink? {
        if let link = links[source], !link.isClosed { return link }
        guard let address = context.peers.reachableAddress(of: source) else { return nil }
        let link = PullLink(to: address, loop: context.loop, transport: context.transport) {
            [unowned context] in context.hello(expects: source)
        }
        links[source] = link
        return link
    }
}
