// A simulated cluster to report on.

import ClusterReports
import ControllerCore
import HealthCore
import KVBase
import ShardCore
import Testing

@testable import ControllerKit

extension ClusterSimulation {
    /// Three nodes, with the tables `orders` (three shards) and `carts` (one).
    static func withTables(backsUpData: Bool = false) -> ClusterSimulation {
        var options = Options()
        options.backsUpData = backsUpData
        let cluster = ClusterSimulation(seed: 1, options)
        cluster.run(for: .seconds(6))
        cluster.create("orders", splitPoints: [[0x67], [0x70]])
        cluster.create("carts")
        return cluster
    }

    func create(_ name: String, replicas: UInt8 = 3, splitPoints: [Bytes] = []) {
        request(
            UInt64(responses.count + 1),
            .create(
                name: name, partitioning: .range, engine: .lsm, replicas: replicas,
                splitPoints: splitPoints, ifMissing: false))
        run(for: .seconds(2))
    }

    func views() throws -> ClusterViews {
        ClusterViews(
            controller: try #require(controller), now: now,
            wallClockNanoseconds: clockOrigin * 1_000_000 + now.nanoseconds)
    }

    func findings(_ code: FindingCode, _ change: (inout HealthInputs) -> Void = { _ in }) throws
        -> [Finding]
    {
        var (monitor, inputs) = (HealthMonitor(), HealthInputs(address: "10.0.0.1:7400"))
        inputs.connectedRouters = 1
        change(&inputs)
        return monitor.report(inputs, try views()).findings.filter { $0.code == code }
    }
}
