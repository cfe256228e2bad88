// kvsim fleet: connects the nodes of `kvsim metadata` to a real controller process.

import ControllerCore
import EventLoop
import FleetCore
import Glibc
import KVBase
import RPC
import ShardCore

final class ServedFleet {
    private var model: Fleet
    private let controller: SocketAddress
    /// Registered for all nodes. kvsim does not serve it.
    private let adminAddress: String

    init(_ arguments: ArraySlice<String>) {
        if arguments.contains("--help") {
            print(usage)
            exit(0)
        }
        var words = Array(arguments)
        func address(_ flag: String) -> SocketAddress {
            guard let index = words.firstIndex(of: flag), index + 1 < words.count,
                let address = try? SocketAddress.parse(words[index + 1])
            else { refuse("fleet needs \(flag) IP:PORT") }
            words.removeSubrange(index...index + 1)
            return address
        }
        controller = address("--controller")
        adminAddress = "\(address("--admin"))"
        // Runs are deterministic, so these nodes hold what the stored metadata says.
        let fleet = FleetShape(words[...]).build()
        model = fleet.model
        model.traffic = SteadyTraffic(fleet.controller.shards.elements)
        model.calibrateDisks()
    }

    /// Runs until the process is terminated.
    func run() {
        guard let loop = try? EventLoop() else { fail("cannot create an event loop") }
        let transport = RPCTransport(loop: loop)
        let links = model.nodes.indices.map { node in
            ServedNode(node, of: self, transport: transport, controller: controller)
        }
        withExtendedLifetime(links) { loop.run() }
    }

    var nodes: [SimulatedNode] { model.nodes }

    func registration(of node: Int) -> NodeRegistration {
        model.traffic?.resendSizes()
        var registration = model.nodes[node].registration(formatVersion: .lowest)
        registration.adminAddress = adminAddress
        return registration
    }

    func heartbeat(of node: Int) -> NodeHeartbeat { model.heartbeat(of: node) }

    func execute(_ batch: NodeCommands, on node: Int) -> [CommandOutcome] {
        model.accept(batch, on: node) ? batch.commands.map { model.execute($0, on: node) } : []
    }
}
