// Builds the report of a forecast.

import ControllerCore
import KVBase
import ShardCore

extension Forecaster {
    // MARK: Nodes

    /// Returns each node's current load and size, by its index in the fleet, with nil for nodes that are not running.
    mutating func figures() -> [Forecast.Figures?] {
        var figures: [Forecast.Figures?] = []
        for index in fleet.nodes.indices { figures.append(fleet.model.figures(of: index)) }
        return figures
    }

    func nodes(
        before: [Forecast.Figures?], after: [Forecast.Figures?]
    ) -> [Forecast.Node] {
        fleet.nodes.indices.compactMap { index in
            let node = fleet.nodes[index]
            let isNew = index >= before.count
            let (old, new) = (isNew ? nil : before[index], after[index])
            // Skip nodes that were already gone.
            guard old != nil || new != nil else { return nil }
            let state =
                new == nil
                ? "lost"
                : isNew
                    ? "added"
                    : question.full.contains(node.name)
                        ? "full" : fleet.controller.nodes[node.id]?.stateName ?? "up"
            return Forecast.Node(name: node.name, state: state, before: old, after: new)
        }
    }

    // MARK: Events

    /// Returns the decisions that the simulation made. They are selected by number, because a fast
    /// clock may have dated real decisions after simulated ones.
    func decisions(since start: Start) -> [Decision] {
        fleet.controller.storedDecisions.filter { $0.number > start.decision }
    }

    func operations(since start: Start) -> [OperationRecord] {
        fleet.controller.storedOperations.map(\.record).filter { !start.operations.contains($0.id) }
    }

    /// Returns the simulated decisions since `start` as events, with all decisions about one operation merged into one
    /// event. `omitted` counts the early decisions that the controller no longer stores.
    func events(since start: Start) -> (events: [Forecast.Event], omitted: Int) {
        let controller = fleet.controller
        var events: [Forecast.Event] = []
        // The index of each operation's event. For look-up only.
        var indexes: [OperationID: Int] = [:]
        var beginnings: [String] = []
        let decisions = decisions(since: start)
        for decision in decisions {
            var id = decision.operation
            if let parent = controller.records.storedOperation(id)?.record.parent, parent != .none {
                id = parent
            }
            if id != .none, let index = indexes[id] {
                events[index].until = decision.at
                events[index].text = "\(beginnings[index]); \(decision.text)"
                continue
            }
            if id != .none { indexes[id] = events.count }
            beginnings.append(decision.text)
            events.append(
                Forecast.Event(
                    at: decision.at, until: nil,
                    kind: id == .none ? "\(decision.kind)" : "operation", text: decision.text,
                    operation: id == .none ? nil : id.rawValue))
        }
        let omitted = (decisions.first?.number ?? start.decision + 1) - start.decision - 1
        // Leader changes are logged with a delay, so sort by time.
        let order = events.indices.sorted { (events[$0].at, $0) < (events[$1].at, $1) }
        return (order.map { events[$0] }, Int(omitted))
    }

    // MARK: Outages

    func outages() -> [Forecast.Outage] {
        let all = fleet.model.outages.filter { $0.to != $0.from }.sorted { one, other in
            let (to, otherTo) = (one.to ?? .distantFuture, other.to ?? .distantFuture)
            return (one.from, to, one.group) < (other.from, otherTo, other.group)
        }
        let down = Set(all.map(\.group))
        // The tables of each group that had an outage. It is only looked up, never iterated.
        var tables: [GroupID: Set<TableID>] = [:]
        for shard in fleet.controller.shards.elements where down.contains(shard.group) {
            tables[shard.group, default: []].insert(shard.table)
        }
        var outages: [Forecast.Outage] = []
        var last: SimulatedOutage?
        var concerned: Set<TableID> = []
        for outage in all {
            if last?.from == outage.from, last?.to == outage.to {
                outages[outages.count - 1].groups.append(outage.group.rawValue)
            } else {
                concerned = []
                outages.append(
                    Forecast.Outage(
                        groups: [outage.group.rawValue], tables: [],
                        at: fleet.wallClock(outage.from),
                        lasts: outage.to.map { ($0 - outage.from).count / 1_000_000 }))
            }
            last = outage
            concerned.formUnion(tables[outage.group] ?? [])
            outages[outages.count - 1].tables = concerned.sorted().compactMap {
                // Clients cannot see a table that is being restored.
                fleet.controller.tables[$0].flatMap { $0.state == .restoring ? nil : $0.name }
            }
        }
        return outages
    }

    // MARK: Advice

    private static let adviceMax = 5

    /// Returns advice for the operator: to drain the nodes whose loss was simulated, and to start now the splits and
    /// moves that rules would start later.
    func advice(since start: Start) -> [Forecast.Advice] {
        var advice = question.nodes.filter { name in
            start.groups.elements.contains { group in
                group.record.placements.contains {
                    fleet.controller.nodes[$0.node]?.record.name == name
                }
            }
        }.map {
            Forecast.Advice(
                verb: "drain", node: $0, reason: "is drained before it is removed")
        }
        var taken: [ShardID] = []
        for record in operations(since: start) {
            guard let work = record.work, record.kind == .split || record.kind == .move,
                !taken.contains(work.shard), let shard = start.shards[work.shard],
                shard.epoch == work.epoch, let table = fleet.controller.tables[work.table]
            else { continue }
            taken.append(work.shard)
            let isThere = start.groups[work.target] != nil
            advice.append(
                Forecast.Advice(
                    verb: record.kind == .split ? "split" : "move", table: table.name,
                    shard: work.shard.rawValue,
                    at: work.cut.map { KeyText.bound($0, of: table.partitioning) },
                    to: work.target == .none ? "none" : isThere ? "\(work.target)" : "new",
                    reason: record.reason))
        }
        return Array(advice.prefix(Self.adviceMax))
    }
}

extension Fleet {
    mutating func figures(of index: Int) -> Forecast.Figures? {
        guard nodes[index].isRunning else { return nil }
        let held = nodes[index].replicas
        let led = nodes[index].leads
        var bytes: UInt64 = 0
        for one in held { bytes += self.bytes(of: one) }
        var systems: [UInt64] = []
        // A file system counts once, however many directories are on it.
        let disks = disks(of: index).filter { disk in
            defer { systems.append(disk.fileSystem) }
            return disk.fileSystem == 0 || !systems.contains(disk.fileSystem)
        }
        let load = traffic?.load(of: nodes[index].id, leading: led)
        return Forecast.Figures(
            replicas: held.count, leaders: led.count,
            operations: load?.groups.reduce(0) { $0 + $1.operations } ?? 0,
            bytes: bytes, freeBytes: disks.reduce(0) { $0 + $1.freeBytes },
            totalBytes: disks.reduce(0) { $0 + $1.totalBytes })
    }
}
