import EventLoop
import KVBase
import NodeCore
import RPC
import StorageAPI
import Threads
import WireProtocol

/// Answers the pulls of bulk transfers, and keeps no state between pulls. The event loop opens the engine view and
/// sends finished frames; the disk's reader thread does all work per record.
final class PullServer {
    /// The most pulls at a time, since each holds an engine view.
    private static let pullsMax = 64

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    /// Returns the object that handles a kind of transfer for this node's running replica of a group, if any.
    private let endpoint: (GroupID, TransferKind) -> (any TransferEndpoint)?
    /// The connections of the pulls being read for other nodes, keyed by a serial number that this server gives each
    /// pull.
    private var connections: [UInt64: RPCConnection] = [:]
    private var nextNumber: UInt64 = 0
    private var openPulls = 0
    /// Carries response frames to the event loop; a nil frame ends a response. Bounded by `pullsMax` and a pull's size.
    private lazy var frames: Mailbox<(number: UInt64, frame: Bytes?)> =
        context.loop.makeMailbox(capacity: .max) { [unowned self] messages in
            for (number, frame) in messages {
                if let frame {
                    connections[number]?.sendFrames(frame)
                } else {
                    connections[number] = nil
                }
            }
        }

    init(
        _ context: NodeContext, replicas: any ReplicaLookup,
        endpoint: @escaping (GroupID, TransferKind) -> (any TransferEndpoint)?
    ) {
        (self.context, self.replicas, self.endpoint) = (context, replicas, endpoint)
    }

    func serve(_ request: PullRequest, for requester: NodeID, on connection: RPCConnection) {
        nextNumber += 1
        let (number, token, frames) = (nextNumber, request.token, frames)
        connections[number] = connection
        @Sendable func send(_ part: PullPart) {
            var writer = ByteWriter()
            Frame.append(.pullResponse, to: &writer) { writer in
                writer.write(token)
                part.encode(into: &writer)
            }
            _ = frames.post((number, writer.take()))
        }
        // The last frames also go through the mailbox, so that they follow the blocks.
        func finish(_ result: Result<Pulled, DatabaseError>) {
            switch result {
            case .failure(let error): send(.end(PeerLimit(), error))
            case .success(let pulled):
                let size = RecordBlock.bytesTarget
                for start in stride(from: 0, to: pulled.summary.count, by: size) {
                    send(.summary(Bytes(pulled.summary[start...].prefix(size))))
                }
                send(.end(pulled.sourceLimit, nil))
            }
            _ = frames.post((number, nil))
        }
        guard connection.pendingBytes < PullRequest.bytesMax else {
            return finish(
                .failure(
                    DatabaseError(
                        .overloaded, "copy request refused: the connection's send buffer is full")))
        }
        read(
            request.query, bytesMax: Int(request.bytesMax), for: requester,
            streaming: { send(.block($0.sealed())) }, then: finish)
    }

    /// Reads the records for one pull. Blocks go to `stream` as they fill, if it is given, and otherwise into the
    /// result. `completion` may get an error before this returns.
    func read(
        _ query: TransferMessage, bytesMax: Int, for requester: NodeID,
        streaming stream: (@Sendable (RecordBlock) -> Void)? = nil,
        then completion: @escaping (Result<Pulled, DatabaseError>) -> Void
    ) {
        guard let replica = replicas.replica(of: query.group), !replica.isFailed,
            let endpoint = endpoint(query.group, query.kind)
        else {
            let message = "\(context.settings.name) has no running replica of group \(query.group)"
            return completion(.failure(DatabaseError(.unavailable, message)))
        }
        guard openPulls < Self.pullsMax else {
            return completion(
                .failure(DatabaseError(.overloaded, "too many copy requests are pending")))
        }
        let disk = replica.disk
        func fail(_ error: DatabaseError) {
            guard error.fault != nil else { return completion(.failure(error)) }
            disk.report(error)
            // The error is sent without its fault, so that the pulling node does not blame its own disk.
            completion(.failure(DatabaseError(.unavailable, error.message)))
        }
        let source: any BlockSource
        do throws(DatabaseError) {
            source = try endpoint.open(query.body, for: requester)
        } catch {
            return fail(error)
        }
        openPulls += 1
        let store = replica.store.id
        let allowed = query.kind == .shard ? disk.scheduler.servedBytesMax(.move) : Int.max
        let bytesMax = min(max(1, bytesMax), allowed, PullRequest.bytesMax)
        context.jobs.fetch(on: disk.transferThreads.reader) {
            Result { () throws(DatabaseError) in try Self.read(source, bytesMax, stream) }
        } then: { [unowned self] (result: Result<(Pulled, Int), DatabaseError>) in
            openPulls -= 1
            switch result {
            case .failure(let error): fail(error)
            // The files of an abandoned store are dropped even under open views, so records may be missing.
            case .success where replica.isFailed || replica.store.id != store:
                fail(
                    DatabaseError(
                        .unavailable,
                        "data copy interrupted: the source replica was removed or replaced"))
            case .success((var pulled, let bytes)):
                disk.scheduler.didServe(bytes: bytes)
                // A compaction would compete with the copy, and rewrite records that may be about to leave.
                if bytes > RecordBlock.bytesTarget { disk.expectSlices(in: replica.store.engine) }
                pulled.sourceLimit = disk.scheduler.limit
                completion(.success(pulled))
            }
        }
    }

    private static func read(
        _ source: any BlockSource, _ bytesMax: Int, _ stream: (@Sendable (RecordBlock) -> Void)?
    ) throws(DatabaseError) -> (Pulled, Int) {
        var blocks: [RecordBlock] = []
        let writer = BlockWriter(bytesMax: bytesMax) { block in
            if let stream { stream(block) } else { blocks.append(block) }
            WorkerThread.pacer?.pace(at: .step)
        }
        let summary = try source.read(into: writer)
        writer.flush()
        return (
            Pulled(blocks: blocks, summary: summary, sourceLimit: PeerLimit()), writer.byteCount
        )
    }
}
