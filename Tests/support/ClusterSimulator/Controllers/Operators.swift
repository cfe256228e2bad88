// Random requests of operators, sent through the admin API.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore
import SimulatedHosts

/// Requests are drawn from the active controller's state, so most are valid. A refusal is no failure.
public final class Operators {
    public typealias SplitPoint = (inout SeededRandom) -> (table: String, key: String)?

    /// Moves to a new group stop here, because each group costs simulation time.
    private static let groupsMax = 6

    private let cluster: SimulatedCluster
    private let splitPoint: SplitPoint
    private var pendingCount = 0

    /// `splitPoint` draws a key at which to split a RANGE table. HASH tables need none.
    public init(_ cluster: SimulatedCluster, splitPoint: @escaping SplitPoint) {
        self.cluster = cluster
        self.splitPoint = splitPoint
    }

    /// All requests have been answered or have timed out.
    public var isIdle: Bool { pendingCount == 0 }

    /// Does not wait for the response. False if there is nothing to apply `kind` to.
    @discardableResult
    public func request(_ kind: Disturbance, _ random: inout SeededRandom) -> Bool {
        guard let core = cluster.core, let request = draw(kind, core, &random) else { return false }
        send(request)
        return true
    }

    public func keepWorking(
        _ kinds: [Disturbance], for duration: Nanoseconds, pauseMillisMax: UInt64 = 400,
        _ random: inout SeededRandom
    ) throws {
        let end = cluster.world.now + duration
        while cluster.world.now < end, let kind = random.any(of: kinds) {
            request(kind, &random)
            try cluster.run(for: .milliseconds(20 + random.below(pauseMillisMax)))
        }
    }

    /// Resumes paused operations and, once none is left, returns drained nodes. Call repeatedly.
    public func resumeAll() {
        guard isIdle, let core = cluster.core else { return }
        let open = Self.openOperations(core)
        for record in open where record.isPaused {
            send(API.ResumeOperation(operation: record.id.rawValue))
        }
        guard open.isEmpty else { return }
        for node in core.nodes.elements where node.isHeld {
            send(API.EndDrain(node: node.record.name))
        }
    }

    func send<Request: APIRequest>(_ request: Request) {
        let (verb, recorder) = (Request.endpoint.verb, cluster.recorder)
        recorder.record(
            "operator: \(verb) \(JSONValue.object(request.arguments).encoded(pretty: false))")
        pendingCount += 1
        cluster.adminConnection.send(request) { [weak self] result in
            self?.pendingCount -= 1
            guard case .failure(let error) = result else {
                return recorder.count("accepted.\(verb)")
            }
            recorder.trace("operator: \(verb) failed: \(error.message)")
            if error.code == .malformed { recorder.fail(.service, "\(verb): \(error.message)") }
        }
    }

    // MARK: Drawing requests

    private func draw(_ kind: Disturbance, _ core: Controller, _ random: inout SeededRandom) -> (
        any APIRequest
    )? {
        switch kind {
        case .split: split(core, &random)
        case .move: move(core, &random)
        case .merge:
            random.any(of: core.shards.elements.filter { $0.range.end != nil })
                .map { API.Merge(shard: $0.id.rawValue, copy: forcesCopy(&random)) }
        case .replace:
            Self.replica(core, &random).map {
                API.Replace(node: $0.node, group: random.chance(1, in: 8) ? nil : $0.group)
            }
        case .transfer:
            Self.replica(core, of: busyShard(core, &random)?.group, &random).map {
                API.TransferLeader(group: $0.group, node: $0.node)
            }
        case .drain: Self.replica(core, &random).map { API.Drain(node: $0.node) }
        case .cancel: Self.cancellation(core, &random)
        case .pause:
            random.any(of: Self.openOperations(core)).map {
                API.PauseOperation(operation: $0.id.rawValue)
            }
        default: preconditionFailure("\(kind) is a fault, not a request")
        }
    }

    private func split(_ core: Controller, _ random: inout SeededRandom) -> API.Split? {
        let candidates = core.shards.elements.flatMap { shard -> [API.Split] in
            guard let table = core.tables[shard.table] else { return [] }
            return cuts(of: table, &random).filter {
                shard.range.contains($0) && $0 != shard.range.start
            }.map {
                API.Split(
                    table: table.name, shard: shard.id.rawValue,
                    at: KeyText.bound($0, of: table.partitioning))
            }
        }
        var request = random.any(of: candidates)
        if random.chance(1, in: 8) { request?.to = "none" }
        if request?.to == nil { request?.copy = forcesCopy(&random) }
        return request
    }

    /// Mixes both kinds of move between the same groups.
    private func forcesCopy(_ random: inout SeededRandom) -> Bool? {
        cluster.configuration.hasHandovers && random.chance(1, in: 4) ? true : nil
    }

    /// Usually the shard of a key in use, because work on idle shards races with no request.
    private func busyShard(_ core: Controller, _ random: inout SeededRandom) -> Shard? {
        guard random.chance(3, in: 4), let (name, key) = splitPoint(&random) else { return nil }
        return core.shards.elements.first { shard in
            guard let table = core.tables[shard.table], table.name == name else { return false }
            return shard.range.contains(
                Bytes(key.utf8).withUnsafeBytes { table.partitioning.routedKey($0) })
        }
    }

    /// Routed keys.
    private func cuts(of table: Table, _ random: inout SeededRandom) -> [Bytes] {
        guard case .hash(let ranges, _) = table.partitioning else {
            return (0..<8).compactMap { _ in splitPoint(&random) }.filter { $0.table == table.name }
                .map { Bytes($0.key.utf8) }
        }
        return (0..<4).map { _ in
            let range = random.below(UInt64(ranges))
            return [UInt8(range >> 8), UInt8(range & 0xFF)]
        }
    }

    private func move(_ core: Controller, _ random: inout SeededRandom) -> (any APIRequest)? {
        if random.chance(1, in: 16) { return API.Rebalance() }
        guard let shard = busyShard(core, &random) ?? random.any(of: Array(core.shards.elements)),
            let source = core.groups[shard.group]?.record
        else { return nil }
        var targets = core.groups.elements.map(\.record).filter {
            $0.id != source.id && $0.engine == source.engine && $0.isRaftGroup == source.isRaftGroup
        }.map(\.id.description)
        if core.groups.count < Self.groupsMax, random.chance(1, in: 8) { targets.append("new") }
        return API.Move(
            shard: shard.id.rawValue, to: random.any(of: targets), copy: forcesCopy(&random))
    }

    private static func cancellation(_ core: Controller, _ random: inout SeededRandom) -> (
        any APIRequest
    )? {
        guard let record = random.any(of: openOperations(core)) else { return nil }
        if record.work != nil, random.chance(1, in: 3) {
            return API.ReverseOperation(operation: record.id.rawValue)
        }
        return API.CancelOperation(operation: record.id.rawValue)
    }

    private static func replica(
        _ core: Controller, of id: GroupID? = nil, _ random: inout SeededRandom
    ) -> (
        group: UInt32, node: String
    )? {
        let groups = core.groups.elements.map(\.record).filter { id == nil || $0.id == id }
        guard let group = random.any(of: groups),
            let placement = random.any(of: group.placements), let node = core.nodes[placement.node]
        else { return nil }
        return (group.id.rawValue, node.record.name)
    }

    private static func openOperations(_ core: Controller) -> [OperationRecord] {
        core.storedOperations.map(\.record).filter { !$0.isFinished && $0.step != .proposed }
    }
}
