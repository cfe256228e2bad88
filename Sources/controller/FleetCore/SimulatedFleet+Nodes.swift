// Node failures and restarts, as the groups and the controller notice them.

import ControllerCore
import ShardCore

extension SimulatedFleet {
    /// Kills the process of the node at `index`. The controller sees its connection close.
    public mutating func kill(_ index: Int) { kill([index]) }

    /// Kills several nodes at the same instant.
    mutating func kill(_ indexes: [Int]) {
        let dying = indexes.filter { model.nodes[$0].isRunning }
        for index in dying { model.stop(index) }
        for replica in dying.flatMap({ model.nodes[$0].replicas }) {
            model.checkQuorum(replica.group)
            if !isControlled { model.campaign(replica.group) }
        }
        for index in dying {
            step("a node's connection breaks", .connectionClosed(model.nodes[index].link))
        }
    }

    /// Shuts a node down gracefully: it transfers its leaderships where it can, notifies the controller, and exits.
    public mutating func shutDown(_ index: Int) {
        guard model.nodes[index].isRunning else { return }
        for successor in model.nodes[index].leads.compactMap({ model.transferToAnyFollower($0) }) {
            beat(successor, "heartbeat of a new leader")
        }
        step("a node stops", .nodeStops(model.nodes[index].link))
        kill(index)
    }

    /// Stops a node as a power loss would. Unlike after `kill`, the controller does not see its connection close.
    public mutating func powerOff(_ index: Int) {
        model.stop(index)
        model.checkQuorums(of: index)
    }

    /// Fails all disks of a node. It keeps running, and reports the failure with its next heartbeat.
    public mutating func failDisks(_ index: Int) {
        model.nodes[index].hasFailedDisks = true
        model.stepDown(node: index)
        model.checkQuorums(of: index)
    }

    /// Isolates a node from all other nodes and the controller, or ends the isolation if `isCutOff` is false. The
    /// node's connections stay open.
    public mutating func setCutOff(_ index: Int, _ isCutOff: Bool) {
        model.nodes[index].side = isCutOff ? index + 1 : 0
        model.links.setDown(index, isCutOff, now: now)
        model.checkQuorums(of: index)
    }

    /// Restarts the node with all its data.
    public mutating func restart(_ index: Int) {
        guard !model.nodes[index].isRunning else { return }
        connect(index)
        register(index)
    }

    /// Clears the recorded outages, and opens a new one for each group that already has no majority.
    mutating func beginOutages() {
        model.outages = []
        for id in model.groups.elements.map(\.id)
        where controller.groups[id] != nil && !model.hasMajority(id) { model.stepDown(id) }
    }
}

extension SimulatedNode {
    /// The node's connection to the controller. In a `SimulatedFleet`, each process has one,
    /// numbered by its incarnation.
    var link: ConnectionID { ConnectionID(incarnation) }

    /// Whether the node cannot reach the controller, which is on side 0 of the network.
    var isCutOff: Bool { side != 0 }
}
