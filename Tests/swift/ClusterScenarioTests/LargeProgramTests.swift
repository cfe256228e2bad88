// Transactions whose commands and replies exceed a frame, with a fault in each phase.

import AdminAPI
import ClusterSimulator
import KVBase
import NodeCore
import RESP
import ShardCore
import Testing

@Suite struct LargeProgramTests {
    enum Phase: CaseIterable { case sending, staging, applying, returning }

    private static let table = "_db1"
    /// Together they have 9 MiB.
    private static let jobs = (0..<18).map { "\($0)" + String(repeating: "x", count: 512 << 10) }

    /// Sends a transaction that pushes and pops all jobs, and returns once it is in the phase. The caller must keep the
    /// connection.
    private func send(
        to cluster: TestCluster, until phase: Phase, _ receive: @escaping (RESPReply?) -> Void
    ) throws -> (members: Members, connection: AnyObject) {
        try cluster.redis("SELECT", "1")
        try cluster.redis("SET", "runs", "0")
        let members = try cluster.members(of: Self.table)
        try cluster.waitUntilReplicated()
        let leader = try #require(cluster.simulation.node(named: members.leader))
        var commit: LargeCommit? {
            leader.replicas.lazy.flatMap(\.state.shards.elements).compactMap(\.commit).first
        }
        let commands =
            [["SELECT", "1"], ["MULTI"], ["INCR", "runs"]]
            + Self.jobs.map { ["RPUSH", "jobs", $0] }
            + Self.jobs.map { _ in ["LPOP", "jobs"] } + [["EXEC"]]
        let connection = cluster.simulation.connect()
        connection.send(commands) { receive($0?.last) }
        switch phase {
        case .sending: try cluster.wait("a piece") { leader.pieceBytes > 0 }
        case .staging: try cluster.wait("a part") { commit?.stagedPartCount ?? 0 >= 10 }
        case .applying, .returning:
            try cluster.wait("a record") { commit?.appliedPartCount ?? 0 >= 10 }
            if phase == .returning { try cluster.wait("the end") { commit == nil } }
        }
        return (members, connection)
    }

    private func run(
        until phase: Phase, _ fault: (TestCluster, Members) throws -> Void
    ) throws {
        let cluster = try TestCluster(groups: 1)
        var reply: RESPReply?
        let (members, connection) = try send(to: cluster, until: phase) { reply = $0 }
        defer { withExtendedLifetime(connection) {} }
        try #require(reply == nil)
        try fault(cluster, members)
        try cluster.wait("the reply") { reply != nil }
        let elements = try #require(reply?.elements, "\(reply?.string.prefix(200) ?? "")")
        let hasJobs = elements.suffix(Self.jobs.count).map(\.text) == Self.jobs
        #expect(elements.first?.string == "1" && hasJobs)
        #expect(try cluster.pipeline([["SELECT", "1"], ["GET", "runs"]]).last?.string == "1")
        #expect(try cluster.pipeline([["SELECT", "1"], ["DBSIZE"]]).last?.string == "1")
        try cluster.run(for: .seconds(22))
        #expect(cluster.simulation.nodes.allSatisfy { $0.pieceBytes == 0 })
    }

    @Test(arguments: Phase.allCases)
    func itRunsOnceAndReturnsAllThroughACrashOfTheLeader(phase: Phase) throws {
        try run(until: phase) { cluster, members in try cluster.crash(members.leader) }
    }

    @Test(arguments: [Phase.sending, .applying])
    func itIsWholeOrAbsentAndFreesItsMemoryAfterACrashOfTheRouter(phase: Phase) throws {
        let cluster = try TestCluster(groups: 1)
        let connection = try send(to: cluster, until: phase) { _ in }.connection
        defer { withExtendedLifetime(connection) {} }
        try cluster.restart(["router-1"])
        try cluster.run(for: .seconds(30))
        let replies = try cluster.pipeline([["SELECT", "1"], ["GET", "runs"], ["DBSIZE"]])
        #expect(replies.suffix(2).map(\.string) == [phase == .sending ? "0" : "1", "1"])
        #expect(cluster.simulation.nodes.allSatisfy { $0.pieceBytes == 0 })
    }

    @Test(arguments: [Phase.sending, .applying])
    func itRunsOnceAndReturnsAllThroughALeaderTransfer(phase: Phase) throws {
        try run(until: phase) { cluster, members in
            try cluster.makeLeader(members.followers[0], of: Self.table)
        }
    }
}
