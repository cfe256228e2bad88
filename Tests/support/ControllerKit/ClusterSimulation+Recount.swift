// The sums and indexes of the controller's state, counted anew.

import KVBase
import ShardCore

@testable import ControllerCore

extension ClusterSimulation {
    /// What the parts of the state keep up to date by themselves must follow from their records.
    func recount() {
        guard let controller else { return }
        recountShards(of: controller)
        recountNodes(of: controller)
    }

    private func expect(_ isRight: Bool, _ what: @autoclosure () -> String) {
        if !isRight { violations.append("\(now.nanoseconds / 1_000_000) \(what())") }
    }

    private func recountShards(of controller: Controller) {
        let shards = controller.shards
        let hidden = controller.outbox.continuations.flatMap { stored -> [Shard] in
            if case .operation(let change) = stored.continuation { change.hidden } else { [] }
        }
        let planned = (controller.tables.procedures.elements.flatMap(\.shards) + hidden).filter {
            shards[$0.id] == nil
        }
        for group in controller.groups.elements.map(\.record.id) {
            let own = shards.elements.filter { $0.group == group }
            let coming = planned.count { $0.group == group }
            expect(
                shards.count(in: group) == own.count + coming,
                "group \(group) counts \(shards.count(in: group)) shards, has \(own.count) and "
                    + "\(coming)")
            let bytes = own.reduce(0) { $0 + (shards.reports[$1.id]?.bytes ?? 0) }
            expect(
                shards.bytes(in: group) == bytes,
                "group \(group) counts \(shards.bytes(in: group)) bytes, has \(bytes)")
            let isCounted =
                shards.count(in: group) == 0 || own.contains { shards.reports[$0.id] != nil }
            expect(
                shards.isCounted(group) == isCounted,
                "group \(group) is \(isCounted ? "" : "not ")counted")
        }
    }

    private func recountNodes(of controller: Controller) {
        let groups = controller.groups
        for node in controller.nodes.elements {
            let id = node.record.id
            if let connection = node.connection {
                expect(controller.nodes.id(on: connection) == id, "node \(id) is not found")
            }
            // Of a group that is being dissolved only its nodes know still.
            let known = node.groups.filter { groups[$0] != nil }
            let placed = groups.elements.filter { $0.placementIndex(node: id) != nil }
            expect(
                known == placed.map(\.record.id),
                "node \(id) has groups \(known), \(placed.map(\.record.id)) are there")
            expect(
                !node.isHeld || known.isEmpty || controller.operations.emptying(id) != nil,
                "node \(id) is drained, and has groups \(known)")
            guard known.count == node.groups.count else { continue }
            let leaders = groups.elements.count { $0.leader.node == id }
            expect(
                node.leaders == leaders, "node \(id) counts \(node.leaders) leaders, has \(leaders)"
            )
            let pledges = placed.count { group in
                group.attempt.map {
                    group.placementIndex(replica: $0.nomination.nominee)
                        == group.placementIndex(node: id)
                } ?? false
            }
            expect(
                node.pendingNominations == pledges,
                "node \(id) counts \(node.pendingNominations) nominees, has \(pledges)")
        }
    }
}
