// A leader that loses only the controller keeps its followers, so no other leader can vouch for it.

import AdminAPI
import ClusterSimulator
import KVBase
import Testing

@Suite struct CutOffLeaderTests {
    @Test(arguments: [false, true]) func itIsToldFromADeadOne(isDead: Bool) throws {
        let cluster = try SimulatedCluster.start(
            ClusterConfiguration(controllerSettings: ["groups.initial": "1"]))
        defer { cluster.shutDown() }
        try cluster.expect("SET a 1", "OK")
        let leader = try #require(cluster.leader(of: GroupID(1)))
        if isDead {
            leader.crash()
        } else {
            for controller in cluster.controllers { cluster.block(from: leader, to: controller) }
        }
        try cluster.run(for: .seconds(8))
        let codes = try cluster.admin(API.Doctor()).findings.map(\.code)
        #expect(codes.contains("RK026") == !isDead, "\(codes)")
        try cluster.expect("INCR a", "2")
    }
}
