// A dry run is refused whenever its operation would be.

import AdminAPI
import ClusterSimulator
import KVBase
import Testing

@Suite struct DryRunTests {
    private static let split = API.Split(table: "_keys", at: "m")

    @Test(arguments: ["RPUSH", "SADD", "ZADD", "HSET", "XADD"])
    func aSplitIsRefusedUntilTheLargeCollectionIsGone(command: String) throws {
        let cluster = try TestCluster()
        try cluster.redis("MSET", "a", "1", "z", "2")
        let value = String(repeating: "v", count: 20_000)
        for number in 1...4 {
            let arguments =
                command == "XADD" ? ["*", "f", value] : ["\(number)", "\(number)" + value]
            try cluster.reply([command, "big:1"] + arguments)
        }
        let error = #expect(throws: DatabaseError.self) { try cluster.plan(Self.split) }
        #expect(error?.code == .refused)
        #expect(try cluster.admin(API.ListOperations()).operations.isEmpty)

        try cluster.redis("DEL", "big:1")
        try cluster.poll("the deletion of the pages") { (try? cluster.plan(Self.split)) != nil }
        try cluster.complete(Self.split)
        #expect(try cluster.shards(of: "_keys").count == 2)
    }

    @Test func thePlanNamesWhatStopsWorking() throws {
        let cluster = try TestCluster()
        try cluster.redis("MSET", "a", "1", "z", "2")
        let warning = try #require(try cluster.plan(Self.split).warning)
        for subject in ["MULTI", "scripts", "blocking pops", "1 MiB", "each hash"] {
            #expect(warning.contains(subject))
        }
        #expect(!warning.contains("not checked"))
    }

    @Test func thePlanSaysIfTheLeaderWasNotHeard() throws {
        let cluster = try TestCluster()
        try cluster.redis("MSET", "a", "1", "z", "2")
        try cluster.whilePaused([try cluster.members(of: "_keys").leader]) {
            let plan = try cluster.plan(Self.split)
            #expect(plan.warning?.contains("not checked") == true)
        }
    }
}
