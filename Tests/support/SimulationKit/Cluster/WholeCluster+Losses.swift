// What a cluster that has come to rest must get over: it must leave alone what only the controllers have lost, and
// mend what is really gone.

import ControllerCore
import KVBase
import ShardCore

extension WholeCluster {
    /// Twice as long as repair waits.
    private static let blindTime = Nanoseconds.seconds(20)

    /// No controller hears a node that leads nothing. Its leaders do, so its replicas stay.
    func hideFollower() {
        let followers = nodes.filter { node in
            !node.replicas.elements.isEmpty && !node.replicas.elements.contains(where: \.isLeader)
        }
        guard let node = followers.first else { return }
        let known = Set(acting?.core?.storedOperations.map(\.record.id) ?? [])
        for controller in controllers {
            blocked[node.process.place][controller.process.place] = true
            blocked[controller.process.place][node.process.place] = true
        }
        report.hidFollower = true
        pass(Self.blindTime)
        healLinks()
        for record in acting?.core?.storedOperations.map(\.record) ?? []
        where !known.contains(record.id) && record.origin == "repair"
            && record.old.node == node.id
        {
            fail(.repair, "operation \(record.id) replaces a good replica: \(record.reason)")
        }
    }

    /// One node, one controller and one router are gone for good, or freeze.
    func loseMinority() {
        let lost = [
            controllers[Int(disturbanceRandom.below(UInt64(controllers.count)))].process,
            routers[Int(disturbanceRandom.below(UInt64(routers.count)))].process,
        ]
        for process in lost { process.pause() }
        nodes[Int(disturbanceRandom.below(UInt64(nodes.count)))].crash()
        for client in clients { client.succeeded = 0 }
    }

    /// An operator begins to replace a replica, pauses that, and goes home.
    func leaveWorkPaused() {
        guard work(.replace, &disturbanceRandom) else { return }
        // In any of its steps.
        pass(.milliseconds(1 + disturbanceRandom.below(500)))
        _ = work(.pause, &disturbanceRandom)
        pass(.milliseconds(100))
        report.leftWorkPaused =
            acting?.core?.storedOperations.contains(where: \.record.isPaused) == true
    }

    /// Nil when clients are served, and no group lacks a replica that a node could take.
    var whatIsLost: String? {
        if let waiting = whoWaits { return waiting }
        guard let core = acting?.core else { return "no controller acts" }
        for group in core.groups.elements.map(\.record) {
            let hosts = group.placements.compactMap { node($0.node) }
            guard let gone = hosts.first(where: { !$0.process.isUp }),
                let free = nodes.first(where: { node in
                    node.process.isUp && core.nodes[node.id]?.isHeld == false
                        && !hosts.contains { $0 === node }
                })
            else { continue }
            return "group \(group.id) is on \(gone.process.name) still, and not on "
                + "\(free.process.name): \(core.repairWait?.reason ?? "repair gives no reason")"
        }
        return nil
    }
}
