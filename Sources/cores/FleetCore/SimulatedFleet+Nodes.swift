// Node failures and restarts, as the groups and the controller notice them.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    /// The node's process dies: its connections break.
    public mutating func kill(_ place: Int) { kill([place]) }

    /// All at the same moment.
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

    /// It runs again, with all that it had.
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
}
