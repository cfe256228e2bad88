// Wall clocks that jump: on one machine, on most machines, and back after the cluster has believed them.

import AdminAPI
import ClusterSimulator
import KVBase
import SimulatedHosts
import Testing

private let month: Int64 = 30 * 86_400

extension TestCluster {
    fileprivate func setClocks(of names: [String], to seconds: Int64) throws {
        for name in names {
            try #require(simulation.daemon(named: name)).process.clock.wallOffset =
                seconds * 1_000_000_000
        }
    }

    fileprivate func clockFindings() throws -> [String] {
        try simulation.admin(API.Doctor()).findings.map(\.code).filter {
            ["RK009", "RK023", "RK027"].contains($0)
        }
    }

    /// Checks that a command and a program count TTLs from the true time, and that those end.
    fileprivate func expectTrueTTLs() throws {
        try redis("SET", "lock", "mine", "EX", "2")
        try redis("EVAL", "return redis.call('SET', KEYS[1], 'mine', 'EX', 2)", "1", "scripted")
        for key in ["lock", "scripted"] {
            let deadline = try #require(Int64(redis("PEXPIRETIME", key)))
            #expect(abs(deadline - Int64(simulation.wallClock / 1_000_000) - 2_000) < 500, "\(key)")
        }
        try run(for: .seconds(3))
        #expect(try redis("EXISTS", "lock", "scripted") == "0")
    }
}

@Suite struct ClockScenarioTests {
    @Test(arguments: [month, -month], [false, true])
    func aJumpChangesNoExpiry(jump: Int64, isMajority: Bool) throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        try cluster.redis("SET", "token", "x", "EX", "3600")
        try cluster.run(for: .seconds(3))
        let nodes = try isMajority ? cluster.nodeNames : [cluster.members(of: "_keys").leader]
        let wrong = nodes + ["controller-1", "router-1"]
        try cluster.setClocks(of: wrong, to: jump)
        for _ in 0..<2 { try cluster.expectTrueTTLs() }
        let expected = isMajority ? ["RK009"] : ["RK023", "RK023", "RK023"]
        try cluster.poll("\(expected)") { try cluster.clockFindings() == expected }
        try cluster.setClocks(of: wrong, to: 0)
        try cluster.expectTrueTTLs()
        #expect(try cluster.redis("GET", "token") == "x")
        try cluster.poll("no finding") { try cluster.clockFindings().isEmpty }
    }

    @Test func anIdleGroupWhoseTimeIsAheadCorrectsItself() throws {
        let cluster = try TestCluster(spares: 0, groups: 1)
        func restartNodes(at offset: Int64) throws {
            try cluster.crash(cluster.nodeNames)
            try cluster.setClocks(of: cluster.nodeNames, to: offset)
            try cluster.start(cluster.nodeNames)
            try cluster.run(for: .seconds(10))
        }
        try cluster.redis("SET", "visits", "0")
        try restartNodes(at: month)
        try cluster.redis("INCR", "visits")
        try restartNodes(at: 0)
        try cluster.poll("RK027") { try cluster.clockFindings() == ["RK027"] }
        // A new leader makes no correction at first, so it must have applied the idle one.
        try cluster.makeLeader(cluster.members(of: "_keys").followers[0], of: "_keys")
        try cluster.expectTrueTTLs()
    }
}
