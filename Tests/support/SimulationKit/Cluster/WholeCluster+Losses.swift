// What a cluster that has come to rest must get over: it must repair what is really gone, as far as there is room.

import ControllerCore
import KVBase
import ShardCore

extension WholeCluster {
    /// Disks of which less is free than `disks.reserved`: they get no replica.
    func tightenDisks() {
        for node in nodes { node.isDiskTight = disturbanceRandom.chance(1, in: 2) }
        pass(.seconds(1))
    }

    /// What cannot be repaired is said once. Said again and again, it pushes all else out of `kvctl why`.
    func idle() {
        // Replicas may still be evened out, one by one. If that has no end, it is found below.
        for _ in 0..<6 {
            let newest = operations.map(\.id).max()
            pass(.seconds(15))
            if operations.map(\.id).max() == newest { break }
        }
        let known = report.story.last
        pass(.seconds(200))
        // Figures change all the time; the number of a group is none.
        let said = report.story.reversed().prefix { $0 != known }.map { text in
            let words = text.split(separator: " ")
            return zip([""] + words, words).map { before, word in
                before == "group" ? word : word.filter { !$0.isNumber }
            }.joined(separator: " ")
        }
        if let text = said.first(where: { text in said.count { $0 == text } > 2 }) {
            fail(.repair, "nothing happens, and this is said again and again:\(text)")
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
        // In any of its steps, of which most are short.
        pass(.milliseconds(1 + disturbanceRandom.below(1 << disturbanceRandom.below(10))))
        _ = work(.pause, &disturbanceRandom)
        pass(.milliseconds(100))
        report.leftWorkPaused = operations.contains(where: \.isPaused)
    }

    /// Nil when clients are served, and no group lacks a replica that a node could take.
    var whatIsLost: String? {
        if let waiting = whoWaits { return waiting }
        guard let core = acting?.core else { return "no controller acts" }
        for group in core.groups.elements.map(\.record) {
            let hosts = group.placements.compactMap { node($0.node) }
            guard let gone = hosts.first(where: { !$0.process.isUp }),
                let free = nodes.first(where: { node in
                    node.process.isUp && core.nodes[node.id]?.isHeld == false && !node.isDiskTight
                        && !hosts.contains { $0 === node }
                })
            else { continue }
            return "group \(group.id) is on \(gone.process.name) still, and not on "
                + "\(free.process.name): \(core.repairWait?.reason ?? "repair gives no reason")"
        }
        return nil
    }
}
