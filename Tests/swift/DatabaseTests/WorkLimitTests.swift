// Commands that reach the limits on time and memory. In a simulation, each look at the clock takes 10 microseconds.

import AdminAPI
import ClusterSimulator
import RESP
import Testing

@Suite struct WorkLimitTests {
    private func numbers(_ range: Range<Int>, times: Int = 1) -> String {
        range.flatMap { Array(repeating: "\($0)", count: times) }.joined(separator: " ")
    }

    /// They have the most arguments that a command can have.
    @Test func theLargestCommandsOnNewKeysSucceed() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let pairs = numbers(0..<32_767, times: 2)
        try cluster.expect(
            """
            SADD s \(numbers(0..<65_534)), ZADD z \(pairs), RPUSH l \(pairs), \
            MULTI, HSET h:1 \(pairs), EXEC, KV.TABLES
            """, "65534 32767 65534 OK QUEUED [32767] []")
    }

    /// The paged hash keeps the transaction from being planned.
    @Test func readsOfAnInlineHashCount() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say(
            "HSET h:1 \(numbers(0..<2_500, times: 2)), HSET h:2 \(numbers(0..<9_000, times: 2))")
        func reply(to command: String, times: Int) throws -> String {
            let commands = String(repeating: command + ",", count: times)
            return try cluster.say("MULTI, HLEN h:2, \(commands) HGET h:1 7, EXEC")
        }
        try cluster.configure("program.time", "20ms")
        #expect(try reply(to: "KV.GET h:1 1, KV.DEL h:1 none", times: 200).hasSuffix(" 0 7]"))
        #expect(try reply(to: "HGET h:1 1", times: 4_000).hasSuffix("TOOLARGE"))
        try cluster.expect("OBJECT ENCODING h:1", "listpack")
    }

    /// The new owner evaluates a command several times while it fetches records, and must count its work only once.
    @Test func theLimitsAreTheSameDuringAMove() throws {
        let cluster = try SimulatedCluster.start(ClusterConfiguration(smallLimits: true))
        defer { cluster.shutDown() }
        try cluster.say("SELECT 1, RPUSH l \(numbers(0..<4_000))")
        try cluster.configure("program.time", "10ms")
        func reply(searches: Int) throws -> Substring {
            let commands = String(repeating: "LPOS l none,", count: searches)
            return try cluster.say("SELECT 1, MULTI, INCR n, \(commands) EXEC").suffix(8)
        }
        func expectLimits() throws {
            #expect(try reply(searches: 20) == "nil nil]")
            #expect(try reply(searches: 420) == "TOOLARGE")
        }
        try expectLimits()
        let move = try cluster.pauseInMove(of: 1)
        try expectLimits()
        try cluster.admin(API.ResumeOperation(operation: move))
        try cluster.waitUntilSettled()
        try cluster.expect("SELECT 1, GET n", "OK 2")
    }

    @Test(arguments: [
        "LCS a b LEN", "HSET u" + String(repeating: " 0", count: 60_000), "SUNIONSTORE u s s s",
        "SORT l" + String(repeating: " GET #", count: 9) + " ALPHA STORE u",
    ])
    func whatACommandBuildsCountsAsMemory(command: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let text = String(repeating: "x", count: 1_500)
        try cluster.say(
            "SELECT 1, MSET a \(text) b \(text), RPUSH l \(String(repeating: "1", count: 990_000))")
        try cluster.say("SELECT 1, SADD s \(numbers(0..<40_000))")
        try cluster.configure("program.memory", "8MiB")
        try cluster.expect("SELECT 1, \(command), EXISTS u", "OK TOOLARGE 0")
    }

    /// None of them reads or writes much, because they use small elements or the same pages again.
    @Test func workOnElementsCountsAgainstTheLimit() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let members = numbers(0..<40_000)
        try cluster.say(
            "SELECT 1, SADD s \(members), SADD t \(numbers(40_000..<80_000)), RPUSH l \(members)")
        try cluster.say("SELECT 1, SETBIT b 80000 1")
        try cluster.configure("program.time", "10ms")
        func transaction(_ command: String, times: Int) -> String {
            "MULTI, " + String(repeating: command + ",", count: times) + "EXEC"
        }
        let scripts = [
            "SUNIONSTORE u s t", "SRANDMEMBER s -200000", "SINTERCARD 5 s s s s s",
            transaction("SADD s \(members)", times: 3), transaction("LPOS l none", times: 50),
            transaction("SORT l LIMIT 0 1", times: 6), transaction("SINTERCARD 1 s", times: 6),
            "BITOP OR u " + String(repeating: "b ", count: 2_000),
            transaction("BITCOUNT b", times: 2_000),
            transaction("BITPOS b 1", times: 2_000),
            transaction("SSCAN s 0 MATCH *a*b*", times: 4_000),
        ]
        for script in scripts {
            let reply = try cluster.say("SELECT 1, \(script)")
            #expect(reply.suffix(8) == "TOOLARGE", "\(script.prefix(30))")
        }
        try cluster.configure("program.time", "default")
        try cluster.expect("SELECT 1, EXISTS u, SUNIONSTORE u s", "OK 0 40000")
    }
}
