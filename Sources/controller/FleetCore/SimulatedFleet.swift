// Connects a `Fleet` to a real controller and a metadata store, without delay or loss, for scale
// measurements and forecasts.
//
// Time advances only in `pass`. Runs are deterministic.

import ControllerCore
import KVBase
import ShardCore

public struct SimulatedFleet {
    public var model: Fleet
    public private(set) var controller: Controller
    /// The measured cost of the controller's steps, by cause. Empty without a `meter`.
    public var costs: [String: [UInt64]] = [:]
    public private(set) var stepCount = 0
    /// Why the simulation cannot continue, or nil.
    public private(set) var failure: String?
    /// Whether a controller is active. While this is false, events for the controller are dropped.
    public internal(set) var isControlled = true

    /// Reads the clock with which `costs` are measured, in any unit.
    private let meter: (@Sendable () -> UInt64)?
    private let settings: ControllerSettings
    private var store = SimulatedMetadata()
    private var waiting: [ControllerEvent] = []
    private var responseCount = 0
    private var refusal: DatabaseError?
    private var requestsIssued: UInt64 = 0
    private var connectionsIssued: UInt64 = 0
    private var heartbeatsSentAt = Instant.origin
    /// The simulated wall clock at `Instant.origin`, in milliseconds since 1970. If nil, the controller is never told
    /// the wall clock time.
    private var clockOrigin: UInt64?
    private var clockSentAt = Instant.origin

    /// Maps each connection to the index of its node. Its iteration order is never used.
    private var indexOfConnection: [ConnectionID: Int] = [:]

    public var now: Instant { model.now }
    public var nodes: [SimulatedNode] { model.nodes }

    // MARK: Beginning

    /// Creates a new cluster. `address` returns the RPC address of the n-th node, counting from 0.
    public init(
        settings: ControllerSettings, nodes count: Int, spares: Int,
        address: (Int) -> String = { "node-\($0):7400" },
        meter: (@Sendable () -> UInt64)? = nil
    ) {
        self.settings = settings
        self.meter = meter
        model = Fleet(timings: .atOnce)
        controller = Self.founded(settings, model.now)
        for number in 0..<count + spares {
            addNumberedNode(isSpare: number >= count, rpcAddress: address(number))
        }
    }

    /// A new cluster at the highest format version, with a running controller and no nodes yet.
    /// `wallClock` is in milliseconds since 1970.
    public init(
        settings: ControllerSettings, paces: FleetTimings, traffic: any FleetTraffic,
        wallClock: UInt64
    ) {
        self.settings = settings.withoutVerifications
        model = Fleet(timings: paces)
        model.traffic = traffic
        meter = nil
        clockOrigin = wallClock
        controller = Self.founded(settings, model.now)
        takeOver()
    }

    /// Starts an empty node, which registers with the controller. Without `diskBytes`, its disk is half full.
    public mutating func startNode(isSpare: Bool = false, diskBytes: UInt64? = nil) {
        addNumberedNode(
            isSpare: isSpare, rpcAddress: "node-\(model.nodes.count):7400", diskBytes: diskBytes)
        register(model.nodes.count - 1)
    }

    private mutating func addNumberedNode(
        isSpare: Bool, rpcAddress: String, diskBytes: UInt64? = nil
    ) {
        add(
            name: "node-\(model.nodes.count)", zone: "zone-\(model.nodes.count % 20)",
            isSpare: isSpare,
            rpcAddress: rpcAddress,
            disks: [
                DiskReport(
                    path: "/var/lib/rangekeeper/disk-0", state: .healthy,
                    totalBytes: diskBytes ?? 1 << 40,
                    freeBytes: diskBytes ?? 1 << 39, dataBytes: diskBytes == nil ? 1 << 30 : 0)
            ])
    }

    /// Creates a simulation from a copy of a real cluster's state. Nodes without a heartbeat in it count as dead.
    /// Throws `.newer` if a later release wrote its metadata.
    init(_ copy: ClusterCopy, paces: FleetTimings) throws(DatabaseError) {
        settings = copy.settings.withoutVerifications
        model = Fleet(timings: paces)
        meter = nil
        store = SimulatedMetadata(revision: copy.revision, records: copy.records)
        controller = try Controller(
            settings: settings,
            snapshot: MetadataSnapshot(revision: copy.revision, records: copy.records),
            lease: LeaseID(1), clusterCandidate: 1, now: model.now)
        let begun = now + Self.settling(settings)
        clockOrigin = copy.at - min(copy.at, begun.nanoseconds / 1_000_000)
        load(copy)
    }

    private static func founded(_ settings: ControllerSettings, _ now: Instant) -> Controller {
        do throws(DatabaseError) {
            return try Controller(
                settings: settings, snapshot: MetadataSnapshot(revision: .none, records: []),
                lease: LeaseID(1), clusterCandidate: 1, now: now)
        } catch {
            preconditionFailure("internal error: cannot start the simulated controller: \(error)")
        }
    }

    /// Adds an unregistered node to the fleet, and returns its index.
    @discardableResult
    mutating func add(
        name: String, zone: String, isSpare: Bool, rpcAddress: String, adminAddress: String? = nil,
        disks: [DiskReport]
    ) -> Int {
        model.nodes.append(
            SimulatedNode(
                name: name, zone: zone, isSpare: isSpare,
                rpcAddress: rpcAddress, adminAddress: adminAddress ?? "\(name):7401", disks: disks))
        connect(model.nodes.count - 1)
        return model.nodes.count - 1
    }

    /// Starts a new process for the node at `index`, with a new connection to the controller. Does not register it.
    mutating func connect(_ index: Int) {
        connectionsIssued += 1
        model.start(index, incarnation: connectionsIssued)
        indexOfConnection[model.nodes[index].link] = index
    }

    /// The current contents of the metadata store.
    public var snapshot: MetadataSnapshot { store.snapshot }

    /// Simulates a controller failover: replaces the controller with a new one that loads its state from the metadata
    /// store. Nodes must register again.
    public mutating func takeOver() {
        var ending = snapshot
        // The lease of the former process has ended.
        ending.records.removeAll { $0.lease != .none }
        store.records = store.records.filter { $0.value.lease == .none }
        waiting = []
        let begun = meter?()
        do throws(DatabaseError) {
            controller = try Controller(
                settings: settings, snapshot: ending, lease: LeaseID(1), clusterCandidate: 1,
                now: now)
        } catch {
            failure = "the stored controller metadata cannot be read: \(error)"
            return
        }
        record("reading the store", since: begun)
        sendClock()
        model.traffic?.resendSizes()
        step("first step", .start)
    }

    // MARK: Events

    /// Feeds one event to the controller, and carries out all its immediate consequences. `name` labels the step in
    /// `costs`.
    public mutating func step(_ name: String, _ event: ControllerEvent) {
        guard isControlled, failure == nil else { return }
        waiting.append(event)
        var label = name
        while !waiting.isEmpty {
            let next = waiting.removeFirst()
            var effects = ControllerEffects()
            let begun = meter?()
            controller.step(next, now: model.now, into: &effects)
            record(label, since: begun)
            stepCount += 1
            for effect in effects.list { carryOut(effect) }
            switch waiting.first {
            case .stored: label = "an answer of the store"
            case .outcomes: label = "outcomes of commands"
            default: label = name
            }
        }
    }

    private mutating func record(_ label: String, since begun: UInt64?) {
        guard let meter, let begun else { return }
        costs[label, default: []].append(meter() - begun)
    }

    public mutating func register() {
        for index in model.nodes.indices where model.nodes[index].isRunning { register(index) }
    }

    mutating func register(_ index: Int) {
        step(
            "registration",
            .register(
                model.nodes[index].link,
                model.nodes[index].registration(formatVersion: controller.formatVersion)))
    }

    /// Sends a heartbeat from every live node. `shards` supplies additional shard reports.
    public mutating func beat(_ name: String, shards: (NodeID) -> [ShardReport] = { _ in [] }) {
        for index in model.nodes.indices
        where model.nodes[index].isRunning && model.nodes[index].id != .none {
            beat(index, name, shards: shards(model.nodes[index].id))
        }
    }

    mutating func beat(_ index: Int, _ name: String, shards: [ShardReport] = []) {
        guard isControlled, !model.nodes[index].isCutOff else { return }
        var heartbeat = model.heartbeat(of: index)
        heartbeat.shards += shards
        step(name, .heartbeat(model.nodes[index].link, heartbeat))
    }

    /// The time between two heartbeats of a node.
    public static let beatInterval = Nanoseconds.milliseconds(150)
    /// The time between two ticks of a controller.
    static let tickInterval = Nanoseconds.milliseconds(25)

    /// Advances time in steps of 25 ms, with a controller tick at each step and heartbeats every 150 ms. `during` is
    /// appended to their labels in `costs`.
    public mutating func pass(milliseconds: Int, during: String = "") {
        for _ in 0..<max(1, milliseconds / 25) { pass(Self.tickInterval, during: during) }
    }

    /// Advances time in one step, then sends the heartbeats if they are due, and one tick to the controller.
    public mutating func pass(_ time: Nanoseconds, during: String = "") {
        model.advance(by: time)
        if now - clockSentAt >= .seconds(1) { sendClock() }
        while let winner = model.nextWinner() { beat(winner, "heartbeat of a new leader") }
        if now - heartbeatsSentAt >= Self.beatInterval {
            heartbeatsSentAt = now
            beat("heartbeat" + during)
        }
        step("tick" + during, .tick)
    }

    /// Advances time in one large step, such as minutes. Every reachable node sends a heartbeat before the controller's
    /// tick, so none seems silent.
    ///
    /// A new replica's report makes the controller check the progress that the group's leader has reported. That must
    /// not be the leader's report from before the leap, or the copy would seem stalled, so new replicas report last.
    public mutating func leap(_ time: Nanoseconds) {
        model.advance(by: time)
        sendClock()
        while let winner = model.nextWinner() { beat(winner, "heartbeat of a new leader") }
        heartbeatsSentAt = now
        var receivers: [Int] = []
        for index in model.nodes.indices
        where model.nodes[index].isRunning && !model.nodes[index].isCutOff {
            var heartbeat = model.heartbeat(of: index)
            if heartbeat.replicas.contains(where: { $0.role == .learner }) {
                receivers.append(index)
            }
            heartbeat.replicas.removeAll { $0.role == .learner }
            step("heartbeat", .heartbeat(model.nodes[index].link, heartbeat))
        }
        for index in receivers { beat(index, "heartbeat") }
        step("tick", .tick)
    }

    mutating func sendClock() {
        guard clockOrigin != nil else { return }
        clockSentAt = now
        step("clock", .clock(wallClock(now)))
    }

    /// The wall clock at a moment of this run, in milliseconds since 1970.
    public func wallClock(_ time: Instant) -> UInt64 {
        (clockOrigin ?? 0) + time.nanoseconds / 1_000_000
    }

    // MARK: Requests

    private mutating func request(_ name: String, _ body: TableRequest) {
        let before = responseCount
        requestsIssued += 1
        step(name, .tableRequest(RequestID(requestsIssued), body))
        while responseCount == before, failure == nil { pass(milliseconds: 25) }
    }

    /// Creates a table and waits for the response.
    public mutating func create(_ name: String, partitioning: Partitioning) {
        request(
            "table request",
            .create(
                name: name, partitioning: partitioning, engine: .lsm,
                replicas: 3, splitPoints: [], ifMissing: false))
    }

    public mutating func drop(_ name: String) {
        request("drop request", .drop(name: name))
        while controller.proceduresInFlight > 0, failure == nil { pass(milliseconds: 25) }
    }

    /// Submits an operation request to the controller, as an operator would. Throws if it is refused at once.
    public mutating func ask(_ request: OperationRequest) throws(DatabaseError) {
        requestsIssued += 1
        refusal = nil
        step("operation request", .operationRequest(RequestID(requestsIssued), request))
        if let refusal { throw refusal }
    }

    /// The most virtual ranges that a table can have.
    private static let virtualRangesMax = 4_096

    /// Forms all configured groups with leaders, and creates tables with `shards` shards in total.
    /// Returns the number of tables.
    public mutating func fill(shards: Int) -> Int {
        step("start", .start)
        register()
        while failure == nil,
            controller.groups.count < settings.groupsInitial
                || controller.groups.elements.contains(where: { !$0.hasLeader || !$0.isServing })
        {
            pass(milliseconds: 150, during: " while groups form")
        }
        let tables = (shards + Self.virtualRangesMax - 1) / Self.virtualRangesMax
        for table in 0..<tables {
            let count = shards * (table + 1) / tables - shards * table / tables
            create("table-\(table)", partitioning: .hash(virtualRanges: UInt16(count)))
        }
        return tables
    }

    // MARK: Effects

    private mutating func carryOut(_ effect: ControllerEffect) {
        switch effect {
        case .store(let transaction, let ticket):
            store.apply(transaction)
            waiting.append(.stored(ticket, store.revision))
        case .admit(let connection, let admission):
            guard let index = indexOfConnection[connection] else { return }
            model.admit(index, as: admission.node, cluster: admission.cluster)
        case .send(let connection, let commands):
            guard let index = indexOfConnection[connection], model.nodes[index].isRunning,
                !model.nodes[index].isCutOff, !commands.commands.isEmpty,
                model.accept(commands, on: index)
            else { return }
            let outcomes = commands.commands.map { command in
                var outcome = model.execute(command, on: index)
                if case .listShards(let group) = command.action {
                    outcome.shards = shards(of: group)
                }
                return outcome
            }
            waiting.append(.outcomes(connection, outcomes))
            reportDigests(requestedBy: commands)
        case .response(_, let error):
            if let error { failure = "a request was refused: \(error)" }
            responseCount += 1
        case .operationResponse(_, .failure(let error)): refusal = error
        case .resign(let error): failure = "the controller resigned: \(error)"
        case .halt(let error): failure = "the controller halted: \(error)"
        case .reject(_, let error): failure = "a node was rejected: \(error)"
        case .publish(let update): model.traffic?.follow(update.changes)
        case .backUp(let id), .verifyBackup(let id), .storeCatalogue(let id), .verifyData(let id):
            waiting.append(.backupEnded(id, .success("simulated")))
        case .active, .standBy, .operationResponse, .verifyNoMore, .formatVersions, .security,
            .securityResponse, .heat, .decided, .number:
            break
        }
    }

    /// Sends the heartbeats with which the members of a group report the digests for a new replica at once.
    private mutating func reportDigests(requestedBy commands: NodeCommands) {
        var reporters: Set<Int> = []
        for command in commands.commands {
            guard case .shard(let id, .verify) = command.action, let group = model.groups[id],
                !group.learners.isEmpty
            else { continue }
            reporters.formUnion(group.members.compactMap { model.locate($0, of: id)?.node })
        }
        for index in reporters.sorted() where !model.nodes[index].isCutOff {
            let heartbeat = model.heartbeat(of: index)
            waiting.append(.heartbeat(model.nodes[index].link, heartbeat))
        }
    }

    /// Returns the shards that the controller's map assigns to `group`, as the response to `.listShards`. Simulated
    /// groups lose nothing in a quorum recovery, so they always match the map.
    private func shards(of group: GroupID) -> [ShardInventory] {
        controller.shards.elements.filter { $0.group == group }.map {
            ShardInventory(shard: $0, partitioning: .range, ownership: .owned)
        }
    }
}

extension ControllerSettings {
    /// Simulated replicas never differ, so periodic verifications would only add events to forecasts.
    fileprivate var withoutVerifications: ControllerSettings {
        var settings = self
        settings.verifyPeriod = .zero
        return settings
    }
}
