// Takes the controller's place, so that a test decides the order of node commands and map updates.

import EventLoop
import KVBase
import RPC
import ShardCore
import WireProtocol

/// Keeps the cluster at the lowest format version.
final class ScriptedController: RPCConnectionDelegate {
    private static let clusterID: UInt64 = 0x1234
    private static let term = Term(1)

    /// In order of their first registration.
    private(set) var nodes: [Node] = []
    /// By command ID.
    private(set) var outcomes: [UInt64: CommandOutcome] = [:]
    /// The latest one of each connected node.
    private(set) var heartbeats: [NodeID: NodeHeartbeat] = [:]
    /// Not every heartbeat repeats these.
    private(set) var shardSizes: [ShardID: ShardReport] = [:]
    private(set) var shardLoads: [ShardID: ShardLoad] = [:]
    private(set) var groupLoads: [GroupID: GroupLoad] = [:]
    private let transport: RPCTransport
    private var server: RPCServer?
    private var links: [NodeID: RPCConnection] = [:]
    private var watchers: [(connection: RPCConnection, scope: MapScope)] = []
    /// The upper half of a revision is the controller's term.
    private var map = MapUpdate(
        isFull: true, from: .none, to: Revision(term.rawValue << 32 | 1), changes: [])
    private var lastCommand: UInt64 = 0

    init(loop: EventLoop, address: SocketAddress) throws {
        transport = RPCTransport(loop: loop)
        let hello = Hello(
            role: .controller, cluster: Self.clusterID, name: "controller-1",
            formatVersions: .supported(from: .lowest))
        server = try RPCServer(
            transport: transport, address: address, hello: { hello },
            accept: { [unowned self] _ in self })
    }

    /// Returns the command's ID, or nil if the node is not connected.
    func send(_ action: NodeCommand.Action, to node: NodeID) -> UInt64? {
        guard let link = links[node] else { return nil }
        lastCommand += 1
        let commands = NodeCommands(
            controllerTerm: Self.term, sequence: 0,
            commands: [NodeCommand(id: lastCommand, action: action)])
        link.send(.nodeCommands, commands.encode)
        return lastCommand
    }

    func isConnected(_ node: NodeID) -> Bool { links[node] != nil }

    /// Replaces the map by the registered nodes and `records`.
    func publish(_ records: [MapChange]) {
        map.to = map.to.next()
        map.changes = nodes.map(MapChange.node) + records
        for (connection, scope) in watchers {
            connection.send(.mapUpdate, map.limited(to: scope).encode)
        }
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        let role = ControllerRole(
            isActive: true, activeController: "controller-1", address: "",
            formatVersions: .init(term: Self.term, finalized: .lowest))
        connection.send(.controllerRole, role.encode)
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch kind {
        case .register: admit(try NodeRegistration(from: &reader), on: connection)
        case .nodeHeartbeat: record(try NodeHeartbeat(from: &reader))
        case .commandOutcomes:
            for outcome in try CommandOutcome.list(from: &reader) { outcomes[outcome.id] = outcome }
        case .watchMap:
            let _: Revision = try reader.read()
            let scope: MapScope = reader.isAtEnd ? .whole : try reader.readEnum()
            if !watchers.contains(where: { $0.connection === connection }) {
                watchers.append((connection, scope))
            }
            connection.send(.mapUpdate, map.limited(to: scope).encode)
        case .tableRequest:
            let token = try reader.readUInt32()
            let error =
                try TableRequest(from: &reader) == .confirmMap
                ? nil : DatabaseError(.refused, "not scripted")
            connection.send(.tableResponse) { writer in
                writer.write(token)
                writer.write(error)
            }
        default: break
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        watchers.removeAll { $0.connection === connection }
        for (node, link) in links where link === connection {
            (links[node], heartbeats[node]) = (nil, nil)
        }
    }

    private func admit(_ registration: NodeRegistration, on connection: RPCConnection) {
        var id = registration.node
        if id == .none {
            id = NodeID(UInt32(nodes.count + 1))
            nodes.append(
                Node(
                    id: id, name: registration.name, rpcAddress: registration.rpcAddress,
                    adminAddress: "", zone: "",
                    isSpare: false, diskCount: 1))
        }
        links[id] = connection
        connection.send(
            .registered,
            NodeAdmission(node: id, cluster: Self.clusterID, controllerTerm: Self.term).encode)
    }

    private func record(_ heartbeat: NodeHeartbeat) {
        heartbeats[heartbeat.node] = heartbeat
        for report in heartbeat.shards { shardSizes[report.shard] = report }
        for load in heartbeat.load?.shards ?? [] { shardLoads[load.shard] = load }
        for load in heartbeat.load?.groups ?? [] { groupLoads[load.group] = load }
    }
}
