// What the shells do about levels: hellos, news of levels, marks on disks.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    /// A program opens only disks that are marked with a format version that it supports.
    func canOpenDisks(_ index: Int) -> Bool {
        (shells[index].formatVersions.onDisk.mark ?? .highest) <= shells[index].highest
    }

    /// Whether the hellos of the node and of a controller go together.
    func isAdmitted(_ index: Int) -> Bool {
        !options.raisesLevels || store.durable.formatUpgrade.admitted <= shells[index].highest
    }

    func checkFormatVersions() {
        guard let controller else { return }
        let own = FormatUpgrade.Daemon(
            kind: .controller, name: "controller-1", version: "", formatVersions: .supported(),
            isUp: true,
            // Its copy of the metadata is marked by what it finds there.
            marked: controller.formatUpgrade.closing?.number ?? 0)
        sendClock()
        send(.daemons([own]))
        schedule(.milliseconds(500), .checkFormatVersions(life: life))
    }

    /// `isGreeting`: on a new connection, in front of everything else.
    func sendFormatVersions(_ index: Int, isGreeting: Bool = false) {
        guard options.raisesLevels, let controller, controller.isActive,
            shells[index].connection != nil
        else { return }
        let delay = isGreeting ? 100 : 100 + random.below(200_000)
        let at = max(now + .microseconds(delay), shells[index].hearsAfter)
        shells[index].hearsAfter = at
        // A program marks its disks only for a format version that it supports.
        let closing =
            shells[index].highest > controller.formatVersion
            ? controller.formatUpgrade.closing : nil
        schedule(
            at - now,
            .heard(
                index, incarnation: nodes[index].incarnation, controller.formatVersion,
                closing: closing?.number ?? 0, controller.term))
    }

    func markDisks(_ index: Int) {
        guard nodes[index].id != .none, let wanted = shells[index].formatVersions.write() else {
            return
        }
        schedule(
            .milliseconds(1 + random.below(300)),
            .marked(index, incarnation: nodes[index].incarnation, wanted))
    }

    /// Whoever writes forms of a level may send them to every node.
    func checkLevels() {
        let written = shells.map(\.formatVersions.onDisk.finalized).max() ?? .lowest
        for (node, shell) in zip(nodes, shells) where node.id != .none {
            if (shell.formatVersions.onDisk.mark ?? .lowest) < written {
                violations.append("\(node.name) may get forms of \(written) without a mark")
            }
            if node.isRunning, shell.highest < written {
                violations.append(
                    "\(node.name) may get forms of \(written), which it does not know")
            }
        }
    }
}
