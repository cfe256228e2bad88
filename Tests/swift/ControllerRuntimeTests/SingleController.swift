import AdminAPI
import ControllerCore
import EventLoop
import Glibc
import KVBase
import Metrics
import RPC
import ShardCore
import SystemdSupport
import TestKit
import Testing
import WireProtocol

@testable import ControllerRuntime

/// The parts that make a controller active, on a metadata group of one member and without a `ControllerServer`.
final class SingleController {
    let loop: EventLoop
    let log = Log(program: "test", descriptor: open("/dev/null", O_WRONLY)).component("controller")
    let registry = MetricsRegistry()
    let core: CoreDriver
    let election: Election
    /// Receives the effects other than `.store`.
    var perform: (ControllerEffect) -> Void = { _ in }
    private let directory = TemporaryDirectory()

    init(_ newCluster: @escaping () -> NewCluster = { NewCluster() }) throws {
        loop = try EventLoop()
        let node = try MetadataRaftNode(
            settings: MetadataRaftNode.Settings(
                name: "c1", address: "127.0.0.1:1", peers: [],
                directory: directory.path + "/quorum"),
            loop: loop, transport: RPCTransport(loop: loop), log: log,
            metrics: MetadataRaftMetrics(registry), controllerMetrics: ControllerMetrics(registry),
            hello: { Hello(role: .controller, cluster: 0, name: "c1") })
        core = CoreDriver(
            name: "c1", loop: loop, backend: node, address: AdvertisedAddress("127.0.0.1:1"),
            clock: ClusterClock())
        election = Election(
            core: core, settings: ControllerSettings(name: "c1"), log: log, newCluster: newCluster)
        node.onChange = { [unowned election] in election.leadershipChanged() }
        core.perform = { [unowned self] effect in
            guard case .store(let transaction, let ticket) = effect else { return perform(effect) }
            election.commit(transaction, ticket)
        }
    }

    /// Runs the loop, and polls each stage until it returns true.
    func run(_ stages: [() -> Bool]) throws {
        var remaining = stages[...]
        loop.onTurnEnd { [unowned core] in core.backend.endTurn() }
        loop.schedule(after: .milliseconds(5), repeating: .milliseconds(5)) { [unowned self] in
            core.step(.tick)
            guard let stage = remaining.first else { return loop.stop() }
            if stage() { remaining.removeFirst() }
        }
        try core.backend.start()
        loop.stopInTime()
        loop.run()
        election.close()
        core.backend.close()
        #expect(remaining.isEmpty, "stage \(remaining.startIndex) did not finish")
    }
}

/// Discards its responses.
final class SilentCaller: AdminCaller {
    let id = ConnectionID(1)
    let principal = Principal.peer(.anonymous)
    let name = "test"
    let address = SocketAddress(host: "10.0.0.1", port: 1)
    var requestsWaiting = 0

    func reply(_ token: UInt32, _ json: Bytes) {}

    func call(_ verb: String, token: UInt32) -> AdminCall {
        AdminCall(verb: verb, isDry: false, token: token, caller: self)
    }
}
