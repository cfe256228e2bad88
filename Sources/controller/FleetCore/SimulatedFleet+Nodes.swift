// Node failures and restarts, as the groups and the controller notice them.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    /// The node's process dies: its connections break.
    public mutating func kill(_ place: Int) { kill([place]) }

    /// Kills several nodes at the same instant.
    mutating func kill(_ places: [Int]) {
        let dying = places.filter { model.nodes[$0].isRunning }
        for place in dying { model.stop(place) }
        for replica in dying.flatMap({ model.nodes[$0].replicas }) {
            model.checkQuorum(replica.group)
            if !isControlled { model.campaign(replica.group) }
        }
        for place in dying {
            step("a node's connection breaks", .connectionClosed(model.nodes[place].link))
        }
    }

    /// The node hands over its leaders where it can, announces its shutdown, and exits.
    public mutating func shutDown(_ place: Int) {
        guard model.nodes[place].isRunning else { return }
        for successor in model.nodes[place].leads.compactMap({ model.transferToAnyFollower($0) }) {
            beat(successor, "heartbeat of a new leader")
        }
        step("a node stops", .nodeStops(model.nodes[place].link))
        kill(place)
    }

    /// The machine loses power, so nothing closes its connections.
    public mutating func powerOff(_ place: Int) {
        model.stop(place)
        model.checkQuorums(of: place)
    }

    /// The node keeps running, and reports the failure with its next heartbeat.
    public mutating func failDisks(_ place: Int) {
        model.nodes[place].hasFailedDisks = true
        model.stepDown(node: place)
        model.checkQuorums(of: place)
    }

    /// While a node is cut off, it reaches neither other nodes nor the controller. Its connections stay open.
    public mutating func setCutOff(_ place: Int, _ isCutOff: Bool) {
        model.nodes[place].side = isCutOff ? place + 1 : 0
        model.links.setDown(place, isCutOff, now: now)
        model.checkQuorums(of: place)
    }

    /// Restarts the node with all its data.
    public mutating func revive(_ place: Int) {
        guard !model.nodes[place].isRunning else { return }
        connect(place)
        register(place)
    }

    /// Outages count from now on, including those of groups that already have no majority.
    mutating func beginOutages() {
        model.outages = []
        for id in model.groups.elements.map(\.id)
        where controller.groups[id] != nil && !model.hasMajority(id) { model.stepDown(id) }
    }
}

extension SimulatedNode {
    /// In a `SimulatedFleet`, each process has one connection, numbered by its incarnation.
    var link: ConnectionID { ConnectionID(incarnation) }

    /// In a `SimulatedFleet`, the controller is on side 0 of the network.
    var isCutOff: Bool { side != 0 }
}
