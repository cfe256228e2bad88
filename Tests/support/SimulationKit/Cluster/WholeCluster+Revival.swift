// Two nodes are lost for good, and a third was away while operators cut, moved and joined shards.

import ControllerCore
import KVBase
import NodeCore
import ShardCore

extension WholeCluster {
    /// Clients rest meanwhile, so whatever a group holds whole of a key is right, and must be served in the end.
    func loseMajority() {
        for client in clients { client.isAtWork = false }
        pass(.seconds(10))
        guard let groups = acting?.core?.groups.elements.map(\.record),
            var hosts = disturbanceRandom.any(of: groups)?.placements.compactMap({ node($0.node) }),
            let away = disturbanceRandom.any(of: hosts)
        else { return }
        hosts.removeAll { $0 === away }
        let before = MigrationSimulation.keys.map(served)
        if disturbanceRandom.chance(1, in: 2) {
            ask(.configure(name: "release.after", value: "1s"))
        }
        let kinds: [Disturbance] = [.split, .move, .move, .merge, .cancel]
        // It goes, and comes, in the middle of any step.
        keepWorking(kinds, for: .milliseconds(disturbanceRandom.below(1_000)), pauseMillisMax: 40)
        away.crash()
        keepWorking(
            kinds, for: .milliseconds(disturbanceRandom.below(5_000)),
            pauseMillisMax: disturbanceRandom.chance(1, in: 2) ? 40 : 400)
        for node in hosts { node.crash() }
        away.start()
        isPastLost = true
        pass(.seconds(10))
        guard wait(Self.settlesMax, for: { revive() ?? self.whatDiffers }) else { return }
        report.reconciled = operations.filter { $0.kind == .reconcile }.map(\.outcome)
        let isSaid = report.reconciled.contains { $0.contains("may lack records") }
        for (index, key) in MigrationSimulation.keys.enumerated() {
            let found = served(key)
            let isKept = firstTold.values.joined().contains {
                $0.partner == nil && $0.shard.range.contains(key)
            }
            guard found != before[index], isKept || !isSaid || found != .zero else { continue }
            fail(.ownership, "key \(key) was \(before[index]) and is \(found) behind a revival")
        }
    }

    private func ask(_ wanted: OperationRequest) { _ = request { .operationRequest($0, wanted) } }

    /// One group after the other, while controllers fall. Nil when all have a leader.
    private func revive() -> String? {
        guard let controller = acting, let core = controller.core else {
            return "no controller acts"
        }
        let isAtWork = operations.contains { $0.kind == .reconcile && !$0.isFinished }
        if isAtWork, controllers.allSatisfy(\.process.isUp), disturbanceRandom.chance(1, in: 20) {
            controller.crash()
            later(.seconds(5)) { controller.start() }
        }
        let lost = core.groups.elements.filter { !$0.hasLeader && $0.record.state == .active }
        guard let group = disturbanceRandom.any(of: lost)?.record.id else { return nil }
        if disturbanceRandom.chance(1, in: 5),
            !operations.contains(where: { $0.kind == .revive && !$0.isFinished })
        {
            ask(.revive(group, from: nil))
        }
        return "group \(group) is not revived"
    }

    private func leader(of group: GroupID) -> HostedReplica? {
        nodes.compactMap { $0.process.isUp ? $0.replicas[group] : nil }.first(where: \.isLeader)
    }

    /// The sequencer of the key's record where the map shows it; `.zero` for none.
    private func served(_ key: Bytes) -> Sequencer {
        let shard = acting?.core?.shards.elements.first { $0.range.contains(key) }
        let version = shard.flatMap { leader(of: $0.group)?.store.records[key]?.version }
        return version?.isTombstone == false ? version?.sequencer ?? .zero : .zero
    }

    /// Nil when no operation on shards is left, and the groups hold the shards of the map and no others.
    private var whatDiffers: String? {
        guard let core = acting?.core else { return "no controller acts" }
        letGo()
        for status in core.storedOperations where !status.record.isFinished {
            let record = status.record
            guard record.work != nil || record.kind == .reconcile || record.kind == .revive else {
                continue
            }
            return "operation \(record.id) (\(record.kind)) is \(record.step): \(status.note)"
        }
        for group in core.groups.elements.map(\.record) where group.state == .active {
            let held = leader(of: group.id)?.store.state.holdings ?? []
            let mapped = core.shards.elements.filter { $0.group == group.id }
            let isEqual = held.elementsEqual(mapped) { held, shard in
                held.standing == .owned && held.shard.id == shard.id
                    && held.shard.epoch == shard.epoch && held.shard.range == shard.range
            }
            if !isEqual { return "group \(group.id) holds \(held), the map has \(mapped)" }
        }
        return nil
    }
}
