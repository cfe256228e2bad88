// Work that leaves no records behind still counts toward a program's time and memory.

import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct ProgramBudgetTests {
    @Test func keysThatAreCreatedAndDeletedCountAsMemory() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.configure("program.memory", "8MiB")
        let source = """
            local key = ('k'):rep(1e5)
            for i = 1, tonumber(ARGV[1]) do redis.call('set', key, 1) redis.call('del', key) end
            return 1
            """
        #expect(try cluster.eval(source, "0 10", database: 1).brief == "1")
        let reply = try cluster.eval(source, "0 100", database: 1)
        #expect("\(reply)".contains("setting program.memory"))
    }

    @Test func aTransactionOfInvalidCommandsNeedsAWorker() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, SET n 1")
        for node in cluster.nodes { node.process.stallWorkers(prefix: "program", for: .seconds(3)) }
        let commands = String(repeating: ", LPOP l x", count: 2_000)
        let transaction = try PendingPipeline("SELECT 1, MULTI\(commands), EXEC", cluster)
        try cluster.run(for: .seconds(2))
        #expect(transaction.replies == nil)
        try cluster.wait("the reply") { transaction.replies != nil }
        #expect(transaction.replies?.hasSuffix(" ERR ERR]") == true)
    }
}
