// Production daemons in virtual time, for scripts and seeded runs.

import AdminAPI
import ControllerCore
import Glibc
import KVBase
import RESP
import ShardCore
import SimulatedHosts

/// Throwing methods advance virtual time, so they must not be called from an event. They throw a
/// `ClusterFailure` if an invariant is violated or they time out. Call `shutDown` at the end.
public final class SimulatedCluster {
    public static let defaultTimeout = Nanoseconds.seconds(60)
    /// Covers the backoffs and probation periods that a series of faults can leave behind.
    public static let settleTimeout = Nanoseconds.seconds(180)

    private static let backupDirectory = "backup"

    public let configuration: ClusterConfiguration
    public let world: World
    public let recorder: Recorder
    public let directory: ScratchDirectory
    public let replicaInvariants: ReplicaInvariants
    public let metadataInvariants: MetadataInvariants
    public let controllerProcesses: [SimulatedProcess]
    public let controllerAddresses: [SocketAddress]
    /// The origin of admin calls and scripted Redis connections.
    public let operatorProcess: SimulatedProcess
    public let adminConnection: AdminConnection
    public private(set) var controllers: [SimulatedController] = []
    public private(set) var routers: [SimulatedRouter] = []
    public private(set) var nodes: [SimulatedNode] = []
    private let ownsDirectory: Bool

    // MARK: Lifecycle

    /// Creates the daemons without starting them. Without `trace`, `RANGEKEEPER_TRACE=1` prints the trace.
    public init(
        _ configuration: ClusterConfiguration, in directory: ScratchDirectory? = nil,
        trace: ((String) -> Void)? = nil
    ) {
        let world = World(seed: configuration.seed)
        self.world = world
        self.directory = directory ?? ScratchDirectory()
        var configuration = configuration
        if configuration.hasDataBackup {
            let path = self.directory.subdirectory(Self.backupDirectory)
            configuration.nodeSettings["data-backup.to"] = path
            configuration.controllerSettings["data-backup.to"] = path
        }
        if !configuration.hasHandovers {
            configuration.controllerSettings["moves.handover"] = "off"
        }
        self.configuration = configuration
        ownsDirectory = directory == nil
        recorder = Recorder(
            milliseconds: { world.milliseconds },
            output: trace ?? (getenv("RANGEKEEPER_TRACE") == nil ? nil : { print($0) }))
        replicaInvariants = ReplicaInvariants(recorder: recorder)
        metadataInvariants = MetadataInvariants(recorder: recorder)
        controllerProcesses = (1...max(1, configuration.controllers)).map {
            world.addProcess(name: "controller-\($0)")
        }
        controllerAddresses = controllerProcesses.map { $0.address(port: SimulatedController.port) }
        operatorProcess = world.addProcess(name: "operator")
        operatorProcess.start { _ in }
        adminConnection = AdminConnection(
            process: operatorProcess, controllers: controllerAddresses)
        controllers = controllerProcesses.prefix(configuration.controllers).map {
            SimulatedController(
                process: $0, peers: controllerProcesses,
                directory: self.directory.subdirectory($0.name),
                settings: configuration.controllerSettings,
                options: configuration.controllerOptions, invariants: metadataInvariants,
                recorder: recorder)
        }
        routers = (0..<configuration.routers).map {
            SimulatedRouter(
                process: world.addProcess(name: "router-\($0 + 1)"),
                controllers: controllerAddresses,
                settings: configuration.addingZone(
                    to: configuration.routerSettings, number: $0 + 1),
                recorder: recorder)
        }
        for _ in 0..<configuration.nodes { addNode() }
        for _ in 0..<configuration.spares { addNode(settings: ["spare": "true"]) }
    }

    /// Returns a cluster that serves requests.
    public static func start(_ configuration: ClusterConfiguration = .init()) throws
        -> SimulatedCluster
    {
        let cluster = SimulatedCluster(configuration)
        do {
            try cluster.start()
        } catch {
            cluster.shutDown()
            throw error
        }
        return cluster
    }

    /// Starts all daemons. If there are controllers, waits until the cluster serves requests.
    public func start() throws {
        for controller in controllers { controller.start() }
        for (name, value) in configuration.runtimeSettings.sorted(by: <) {
            try admin(API.SetSetting(name: name, value: value))
        }
        for daemon in daemons { daemon.start() }
        guard !controllers.isEmpty else { return }
        try waitUntilResolved { Convergence(self).startupProblem }
        for router in routers.indices {
            try waitUntilResolved {
                guard case .error(let text) = try redis("KV.READY", router: router) else {
                    return nil
                }
                return "\(routers[router].name) is not ready: \(text)"
            }
        }
    }

    /// Creates the next `node-N`, without starting it.
    @discardableResult
    public func addNode(settings: [String: String] = [:]) -> SimulatedNode {
        let number = nodes.count + 1
        let process = world.addProcess(name: "node-\(number)")
        let settings = configuration.nodeSettings.merging(settings) { $1 }
        let node = SimulatedNode(
            process: process, controllers: controllerAddresses,
            directory: directory.subdirectory(process.name), disks: configuration.disksPerNode,
            settings: configuration.addingZone(to: settings, number: number),
            smallLimits: configuration.smallLimits, realEngines: configuration.realEngines,
            invariants: replicaInvariants, recorder: recorder)
        node.avoidsLargeCommits = configuration.avoidsLargeCommits
        nodes.append(node)
        return node
    }

    /// Starts a second process under the node's name, at another address, on a copy of its disks. It is not among
    /// `nodes`, and the invariants that span nodes ignore it.
    public func startClone(of original: SimulatedNode) -> SimulatedNode {
        let process = world.addProcess(name: "clone-\(world.processes.count)")
        let invariants = ReplicaInvariants(recorder: recorder)
        invariants.isPastLost = true
        let clone = SimulatedNode(
            process: process, controllers: controllerAddresses,
            directory: directory.subdirectory(process.name), disks: original.disks.count,
            settings: original.host.settings.filter { $0.key != "data" && $0.key != "listen.rpc" },
            invariants: invariants, recorder: recorder)
        for (disk, target) in zip(original.disks, clone.disks) { disk.copy()(target) }
        clone.wasDamaged = true
        clone.start()
        return clone
    }

    /// Frees memory, descriptors and files.
    public func shutDown() {
        world.shutDown()
        if ownsDirectory { directory.remove() }
    }

    // MARK: State

    public var daemons: [any SimulatedDaemon] {
        controllers as [any SimulatedDaemon] + routers as [any SimulatedDaemon] + nodes
    }

    public var backupPath: String { "\(directory.path)/\(Self.backupDirectory)" }

    var devices: [SimulatedDevice] {
        nodes.flatMap(\.disks).map(\.device) + controllers.map(\.device)
    }

    public var activeController: SimulatedController? { controllers.first(where: \.isActive) }
    /// The state of the active controller.
    public var core: Controller? { activeController?.core }
    public var operations: [OperationRecord] { core?.storedOperations.map(\.record) ?? [] }

    public func daemon(named name: String) -> (any SimulatedDaemon)? {
        daemons.first { $0.name == name }
    }
    public func node(named name: String) -> SimulatedNode? { nodes.first { $0.name == name } }
    public func node(_ id: NodeID) -> SimulatedNode? { nodes.first { $0.id == id } }

    /// The node of the leader with the highest term.
    public func leader(of group: GroupID) -> SimulatedNode? {
        nodes.flatMap(\.replicas).filter { $0.group == group && $0.isLeader }
            .max { $0.term < $1.term }.flatMap { node($0.node) }
    }

    // MARK: Time

    public func run(for duration: Nanoseconds) throws {
        _ = try run(timeout: duration) { false }
    }

    /// Checks `isDone` after every event. Returns false on a timeout, which is not a failure.
    public func run(timeout: Nanoseconds, until isDone: () -> Bool) throws -> Bool {
        let isInTime = world.run(timeout: timeout) { recorder.failure != nil || isDone() }
        if let failure = recorder.failure { throw failure }
        return isInTime
    }

    /// Checks `isDone` after every event, so it can stop at an exact point of an operation.
    public func wait(
        _ what: @autoclosure () -> String, timeout: Nanoseconds = defaultTimeout,
        until isDone: () -> Bool
    ) throws {
        if try !run(timeout: timeout, until: isDone) {
            try fail(.progress, "timed out waiting for \(what())")
        }
    }

    /// Polls until `problem` returns nil. It may itself advance time.
    public func waitUntilResolved(
        timeout: Nanoseconds = defaultTimeout, every interval: Nanoseconds = .milliseconds(50),
        _ problem: () throws -> String?
    ) throws {
        let deadline = world.now + timeout
        while let text = try problem() {
            if world.now >= deadline { try fail(.progress, text) }
            try run(for: interval)
        }
    }

    /// Returns the final record, whether or not the operation succeeded.
    @discardableResult
    public func waitForOperation(_ id: OperationID) throws -> OperationRecord {
        var record: OperationRecord?
        try waitUntilResolved(timeout: Self.settleTimeout, every: .milliseconds(10)) {
            record = metadataInvariants.operationSteps.last { $0.id == id }
            guard let record else { return "operation \(id) does not exist" }
            return record.isFinished ? nil : "operation \(id) (\(record.kind)) is \(record.step)"
        }
        return record!
    }

    /// Waits until all operations have finished and all groups are fully replicated.
    public func waitUntilSettled() throws {
        try waitUntilResolved(timeout: Self.settleTimeout) { Convergence(self).unfinishedWork }
    }

    /// Throws the first failure of the run, which may be an earlier one.
    public func fail(_ rule: ClusterRule, _ text: String) throws -> Never {
        recorder.fail(rule, text)
        throw recorder.failure!
    }

    // MARK: Requests

    /// Throws the controller's `DatabaseError` if the call fails.
    @discardableResult
    public func admin<Request: APIRequest>(_ request: Request) throws -> Request.Response {
        try response(to: Request.endpoint.verb) { adminConnection.send(request, completion: $0) }
            .get()
    }

    public func connect(router: Int = 0) -> RedisConnection {
        RedisConnection(process: operatorProcess, address: routers[router].address)
    }

    /// Sends one command on a new connection.
    @discardableResult
    public func redis(_ words: String..., router: Int = 0) throws -> RESPReply {
        let connection = connect(router: router)
        defer { connection.close() }
        return try pipeline([words], on: connection)[0]
    }

    /// Throws a `DatabaseError` if the connection closes.
    @discardableResult
    public func pipeline(_ commands: [[String]], on connection: RedisConnection) throws
        -> [RESPReply]
    {
        let replies = try response(to: commands.first?.first ?? "") {
            connection.send(commands, completion: $0)
        }
        guard let replies else {
            throw DatabaseError(.unavailable, "the connection to the router closed")
        }
        return replies
    }

    private func response<Value>(to name: String, _ send: (@escaping (Value) -> Void) -> Void)
        throws -> Value
    {
        var response: Value?
        send { response = $0 }
        try wait("the response to \(name)") { response != nil }
        return response!
    }

    // MARK: Network

    public func isolate(_ daemon: any SimulatedDaemon) { world.network.isolate(daemon.process) }

    public func block(from: any SimulatedDaemon, to: any SimulatedDaemon) {
        world.network.block(from: from.process, to: to.process)
    }

    /// Blocks both directions between each of `some` and each of `others` that is not among them.
    public func separate(_ some: [any SimulatedDaemon], from others: [any SimulatedDaemon]) {
        for other in others where !some.contains(where: { $0 === other }) {
            for daemon in some {
                block(from: daemon, to: other)
                block(from: other, to: daemon)
            }
        }
    }

    public func healNetwork() { world.network.heal() }
}
