// The cluster that `kvsim metadata` stores and `kvsim fleet` serves.

import ControllerCore
import FleetCore

struct FleetShape {
    private let values: [String: Int]

    init(_ words: ArraySlice<String>) {
        values = numbers(
            words,
            defaults: [
                ("groups", 1_000), ("nodes", 600), ("spares", 150), ("shards", 1_000_000),
                ("node-port", 20_000),
            ])
    }

    /// Lets the real controller form the groups and create the tables.
    func build() -> SimulatedFleet {
        var settings = ControllerSettings(name: "controller-1")
        settings.groupsInitial = values["groups"]!
        var fleet = SimulatedFleet(
            settings: settings, nodes: values["nodes"]!, spares: values["spares"]!,
            address: { "127.0.0.1:\(values["node-port"]! + $0)" })
        _ = fleet.fill(shards: values["shards"]!)
        if let failure = fleet.failure { fail(failure) }
        return fleet
    }
}
