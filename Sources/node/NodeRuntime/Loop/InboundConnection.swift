import KVBase
import Metrics
import NodeCore
import PubSubCore
import QuorumCore
import RPC
import ReplicationCore
import SecurityCore
import ShardCore
import Trust
import WireProtocol

/// Decodes the frames of one accepted connection, and dispatches each to the part of the node that handles it.
final class InboundConnection: RPCConnectionDelegate {
    /// The components of the node to which a connection dispatches its frames.
    struct Handlers {
        let services: ReplicaServices
        let quorum: QuorumService
        let hub: HubServer
        let witness: NodeWitness
        let keyring: Keyring
        let metadataCopies: MetadataCopyStore
        let sendInventory: (RPCConnection) -> Void
        let didClose: (InboundConnection) -> Void
    }

    private let handlers: Handlers
    private var session: RouterSession?
    /// The peer's role and node, cached because its hello is too large to be copied for each frame.
    private var role: Hello.Role?
    private var sender = NodeID.none

    init(_ handlers: Handlers) { self.handlers = handlers }

    func connectionDidOpen(_ connection: RPCConnection) {
        guard let peer = connection.peer else { return }
        (role, sender) = (peer.role, peer.node)
        switch peer.role {
        case .router, .operatorTool:
            session = handlers.services.leaderNotices.openSession(connection)
        case .node, .controller, .joiner: break
        }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch (kind, role) {
        case (.requests, .router), (.requests, .operatorTool), (.quorumRequests, .router):
            guard let session else { return }
            try handlers.services.intake.receiveRequests(
                &reader, isRaftGroup: kind == .requests, session)
        case (.quorumRequests, .node):
            guard sender != .none else { return }
            while !reader.isAtEnd {
                handlers.quorum.receive(try QuorumRequest(from: &reader), for: .node(sender))
            }
        case (.quorumResponses, .node):
            while !reader.isAtEnd {
                handlers.quorum.receive(try QuorumReply(from: &reader))
            }
        case (.writeInquiry, .router):
            try handlers.services.leaderNotices.respond(WriteInquiry(from: &reader), on: connection)
        case (.waitCancellations, .router):
            guard let session else { return }
            while !reader.isAtEnd {
                let wait = try WaitCancellation(from: &reader)
                handlers.services.replicas[wait.group]?.programs.waits.cancel(
                    wait.number, of: session)
            }
        case (.piece, .router):
            guard let session else { return }
            let piece = try Piece(from: &reader)
            let group = PieceRequest.program(of: piece.transfer).group
            handlers.services.replicas[group]?.programs.receive(piece, from: session)
        case (.pieceRequest, .router):
            sendReplies(try PieceRequest(from: &reader), on: connection)
        case (.scriptKill, .router):
            let kill = try ScriptKill(from: &reader)
            let killed = handlers.services.replicas.elements.map {
                $0.programs.killScripts(of: kill.user)
            }
            let outcome = ScriptKill.Outcome(number: kill.number, didKill: killed.contains(true))
            connection.send(.scriptKillOutcome) { outcome.encode(into: &$0) }
        case (.hubInput, .router):
            guard let session else { return }
            handlers.hub.receive(try HubInput(from: &reader), from: session)
        case (.peerMessages, .node):
            guard sender != .none else { return }
            handlers.services.context.peers.didHear(sender, at: handlers.services.context.now)
            while !reader.isAtEnd {
                let message = try PeerMessage(from: &reader)
                handlers.services.context.metrics.peerMessages.increment()
                guard let replica = handlers.services.replicas[message.group],
                    replica.id == message.to
                else { continue }
                replica.receive(message.message, from: message.from, node: sender)
            }
        case (.witness, .node):
            guard let peer = connection.peer, sender != .none else { return }
            handlers.witness.receive(try WitnessStatement(from: &reader), from: peer)
        case (.shardRead, .node):
            guard let peer = connection.peer, peer.node != .none else { return }
            handlers.services.shardReads.receive(
                ShardRead(
                    request: try ShardReadRequest(from: &reader), requester: peer.node,
                    receivedAt: handlers.services.context.now))
        case (.shardRecords, .node):
            let records = try ShardRecords(from: &reader)
            handlers.services.replicas[records.target]?.receive(records)
        case (.pullRequest, .node):
            guard sender != .none else { return }
            handlers.services.transfers.server.serve(
                try PullRequest(from: &reader), for: sender, on: connection)
        case (.transferNotice, .node):
            guard sender != .none else { return }
            try handlers.services.transfers.receive(
                notice: TransferMessage(from: &reader), from: sender)
        // Release 0.5 reports its request latency, by which it paces copies.
        case (.strain, .node): break
        case (.backupProgress, .node):
            var progress: [BackupProgress] = []
            while !reader.isAtEnd { progress.append(try BackupProgress(from: &reader)) }
            handlers.services.backup.capture?.uploader.didStore(progress)
        case (.inventoryRequest, .operatorTool):
            try check(.viewer, connection)
            handlers.sendInventory(connection)
        case (.metadataCopyRequest, .operatorTool):
            let withObject = try reader.readBool()
            // The copy has the users' password verifiers.
            try check(withObject ? .admin : .viewer, connection)
            handlers.metadataCopies.send(withObject: withObject, on: connection)
        case (.scrubRequest, .operatorTool):
            try check(.operator, connection)
            let disks = handlers.services.maintenance.scrubs.status(
                for: try ScrubRequest(from: &reader))
            connection.send(.scrubStatus) { writer in
                writer.write(list: disks) { writer, disk in disk.encode(into: &writer) }
            }
        default:
            throw DatabaseError(
                .malformed, "protocol error: a node does not accept \(kind) messages")
        }
    }

    private func sendReplies(_ request: PieceRequest, on connection: RPCConnection) {
        let (context, id) = (handlers.services.context, request.transfer)
        if request.indexes.isEmpty { context.heldReplies.remove(id) }
        for index in request.indexes {
            context.heldReplies.piece(index, of: id, at: context.now).withUnsafeBytes { content in
                let piece = Piece(transfer: id, index: index, content: content)
                connection.send(.piece) { piece.encode(into: &$0) }
            }
        }
    }

    /// Throws `.refused` if the connection's peer is authenticated and has neither `role` nor a higher one.
    /// Unauthenticated peers are not checked here.
    private func check(
        _ role: OperatorRole, _ connection: RPCConnection
    ) throws(DatabaseError) {
        guard case .member(let identity) = connection.speaker else { return }
        guard let own = handlers.keyring.state.role(of: identity), own >= role else {
            throw DatabaseError(
                .refused, "permission denied: \(identity) needs the role \(role.name)")
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        if let session {
            handlers.services.intake.sessions.close(session)
            for replica in handlers.services.replicas.elements {
                replica.programs.waits.sessionDidClose(session)
            }
            handlers.hub.sessionDidClose(session)
        }
        handlers.didClose(self)
    }
}
