// The connection from one node of `kvsim fleet` to the controller.

import BuildInfo
import EventLoop
import FleetCore
import KVBase
import RPC
import ShardCore
import TelemetryCore
import WireProtocol

final class ServedNode: RPCConnectionDelegate {
    private let node: Int
    private let fleet: ServedFleet
    private var client: RPCClient?
    private var timer: LoopTimer?
    private var isRegistered = false
    /// Acknowledges the format upgrade that the controller last announced.
    private var marked: UInt64 = 0
    private var telemetry: SteadyTelemetry

    init(_ node: Int, of fleet: ServedFleet, transport: RPCTransport, controller: SocketAddress) {
        self.node = node
        self.fleet = fleet
        let (own, count) = (fleet.nodes[node], fleet.nodes.count)
        telemetry = SteadyTelemetry(
            seed: UInt64(node), follower: fleet.nodes[(node + 1) % count].name,
            now: transport.loop.now)
        let hello = Hello(
            role: .node, cluster: own.cluster, node: own.id, name: own.name,
            version: BuildInfo.version, supportsTelemetry: true)
        client = RPCClient(
            transport: transport, address: controller, hello: { hello }, delegate: self)
        let interval = SimulatedFleet.beatInterval
        let offset = Nanoseconds(interval.count * UInt64(node) / UInt64(count))
        timer = transport.loop.schedule(after: offset, repeating: interval) { [weak self] in
            self?.report()
        }
    }

    private func report() {
        guard isRegistered, let connection = client?.connection, !connection.isCongested else {
            return
        }
        var heartbeat = fleet.heartbeat(of: node)
        heartbeat.marked = marked
        connection.send(.nodeHeartbeat) { heartbeat.encode(into: &$0) }
        if let message = telemetry.message(now: EventLoop.monotonicNow()) {
            connection.send(.telemetry) { message.encode(into: &$0) }
        }
    }

    func connectionDidOpen(_ connection: RPCConnection) {
        connection.send(.register) { fleet.registration(of: node).encode(into: &$0) }
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        var reader = ByteReader(body)
        switch kind {
        case .registered: isRegistered = true
        case .nodeCommands:
            let outcomes = fleet.execute(try NodeCommands(from: &reader), on: node)
            guard !outcomes.isEmpty else { return }
            connection.send(.commandOutcomes) { CommandOutcome.encode(outcomes, into: &$0) }
        case .controllerRole:
            let role = try ControllerRole(from: &reader)
            if let formatVersions = role.formatVersions { marked = formatVersions.finalization }
            // A standby forgets registrations. Reconnecting registers again.
            if !role.isActive { connection.close() }
        default: break
        }
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        isRegistered = false
    }
}
