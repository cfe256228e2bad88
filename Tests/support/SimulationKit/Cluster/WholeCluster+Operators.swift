// Who works on the cluster: operators with their requests, and what is asked of it at the end.

import ControllerCore
import KVBase
import ShardCore

extension WholeCluster {
    var acting: ClusterController? { controllers.first(where: \.isActing) }
    var operations: [OperationRecord] { acting?.core?.storedOperations.map(\.record) ?? [] }

    /// The controller may have fallen before it hears that.
    func request(_ event: (RequestID) -> ControllerEvent) -> RequestID? {
        guard let controller = acting else { return nil }
        requestsMade += 1
        let id = RequestID(requestsMade)
        let event = event(id)
        later(.zero, on: controller.process) { controller.step(event) }
        return id
    }

    func answered(_ request: RequestID, _ error: DatabaseError?) {
        guard request == wish?.id else { return }
        wish = nil
        if error == nil { wishesDone += 1 }
    }

    /// Asks a new cluster for what a run needs, one after the other; nil once every router knows the table.
    func found() -> String? {
        let wishes: [(RequestID) -> ControllerEvent] = [
            // Rules try again soon what failed, or was taken from them.
            { .operationRequest($0, .configure(name: "hold.cancel", value: "1s")) },
            { .operationRequest($0, .configure(name: "hold.transfer", value: "1s")) },
            { .operationRequest($0, .configure(name: "rebalance.quiet", value: "1s")) },
            {
                .tableRequest(
                    $0,
                    .create(
                        name: Self.table, partitioning: .range, engine: .lsm, replicas: nil,
                        splitPoints: [MigrationSimulation.keys[7]], ifMissing: true))
            },
        ]
        guard wishesDone < wishes.count else {
            return routers.allSatisfy(\.knowsTable) ? nil : "a router does not know the table"
        }
        if let wish, time - wish.since < 15_000_000_000 {
            return "wish \(wishesDone + 1) of a new cluster is not fulfilled"
        }
        wish = request(wishes[wishesDone]).map { ($0, time) }
        return "no controller acts"
    }

    /// Controllers and routers, as the acting controller knows them. Copies of the metadata are marked by what they hold.
    func daemons(marked: UInt64) -> [FormatUpgrade.Daemon] {
        controllers.map {
            FormatUpgrade.Daemon(
                kind: .controller, name: $0.process.name, version: "", levels: .own(),
                isUp: $0.process.isRunning, marked: marked)
        }
            + routers.map {
                FormatUpgrade.Daemon(
                    kind: .router, name: $0.process.name, version: "", levels: .own(),
                    isUp: $0.process.isRunning, marked: nil)
            }
    }

    // MARK: Work

    /// False when there is nothing to do it with.
    func work(_ kind: Disturbance, _ random: inout SeededRandom) -> Bool {
        guard let core = acting?.core,
            let group = random.any(of: Array(core.groups.elements.map(\.record))),
            let shard = random.any(of: Array(core.shards.elements)),
            let place = random.any(of: group.placements),
            let node = core.nodes[place.node]?.record.name
        else { return false }
        let wanted: OperationRequest?
        switch kind {
        case .split:
            let inner = MigrationSimulation.keys.filter {
                shard.range.contains($0) && $0 != shard.range.start
            }
            wanted = random.any(of: inner).map {
                .split(SplitRequest(table: Self.table, shard: shard.id, at: $0, to: .any))
            }
        case .move: wanted = .move(shard.id, to: .group(group.id))
        case .merge: wanted = .merge(shard.id)
        case .replace: wanted = .replace(node: node, group: group.id, with: nil)
        case .transfer: wanted = .transfer(group.id, node: node)
        case .drain: wanted = .drain(node: node)
        default:
            let open = core.storedOperations.filter { !$0.record.isFinished }
            wanted = random.any(of: open).map {
                kind == .pause ? .pause($0.record.id) : .cancel($0.record.id)
            }
        }
        guard let wanted else { return false }
        return request { .operationRequest($0, wanted) } != nil
    }

    /// Operators resume what they have paused, and give back the nodes that they have emptied.
    func letGo() {
        guard let core = acting?.core else { return }
        let open = operations.filter { !$0.isFinished }
        var wanted: [OperationRequest] = open.filter(\.isPaused).map { .resume($0.id) }
        if open.isEmpty {
            wanted = core.nodes.elements.filter(\.isHeld).map { .endDrain(node: $0.record.name) }
        }
        for wanted in wanted { _ = request { .operationRequest($0, wanted) } }
    }

    var operationsDone: Int { operations.count { $0.step == .done } }

    // MARK: What is asked of a healthy cluster

    /// Nil when every client is served.
    var whoWaits: String? {
        clients.first { $0.succeeded < 5 }.map { "client \($0.number) is not served" }
    }

    /// Nil when everything that was begun has ended, and nothing is lacking.
    var whatIsLeft: String? {
        if let waiting = whoWaits { return waiting }
        guard let core = acting?.core else { return "no controller acts" }
        if options.raisesLevels, core.level < .highest {
            return "level \(core.level.rawValue) is in force"
        }
        if core.proceduresInFlight > 0 { return "a table is in the making" }
        for status in core.storedOperations
        where !status.record.isFinished && status.record.step != .proposed {
            let record = status.record
            return "operation \(record.id) (\(record.kind)) is \(record.step)"
                + "\(record.isPaused ? ", paused" : ""): \(status.note) \(record.outcome)"
        }
        for group in core.groups.elements {
            let id = group.record.id
            guard group.hasLeader, group.isServing, group.lacking == 0 else {
                let replicas = nodes.compactMap { $0.replicas[id]?.description }
                return "group \(id) does not serve, or lacks replicas: "
                    + replicas.joined(separator: "; ")
            }
            for place in group.record.placements {
                let replica = node(place.node)?.replicas[id]
                guard let replica, replica.id == place.replica, !replica.isFailed else {
                    return "replica \(place.replica) of group \(id) is not whole"
                }
            }
        }
        if let held = core.nodes.elements.first(where: \.isHeld) {
            return "\(held.record.name) is held"
        }
        if let former = core.leftovers.former.elements.first {
            return "group \(former.record.group) holds shard \(former.record.shard) still"
        }
        if let retired = core.leftovers.retired.elements.first {
            return "replica \(retired.replica) is not deleted"
        }
        return core.groups.elements.lazy.compactMap(misplacement).first
    }

    /// Nil when the group is led by a right clock and spread over zones, as far as that can be.
    private func misplacement(of group: GroupStatus) -> String? {
        let hosts = group.record.placements.compactMap { node($0.node) }
        if let acting, let leader = node(group.leader.node), acting.isAhead(leader),
            !hosts.allSatisfy(acting.isAhead)
        {
            return
                "\(leader.process.name) leads group \(group.record.id) with a clock that is ahead"
        }
        let zones = Set(hosts.map(\.zone))
        guard options.zones > 0, zones.count < hosts.count else { return nil }
        let usual = nodes.filter { acting?.core?.nodes[$0.id]?.record.isSpare == false }
        let replicas = usual.reduce(0) { $0 + $1.replicas.count }
        let better = usual.first {
            !zones.contains($0.zone) && $0.replicas.count * usual.count <= replicas
        }
        return better.map {
            "group \(group.record.id) shares a zone, and not on \($0.process.name)"
        }
    }
}

extension SeededRandom {
    mutating func any<T>(of choices: [T]) -> T? {
        choices.isEmpty ? nil : choices[Int(below(UInt64(choices.count)))]
    }
}
