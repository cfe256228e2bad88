// The finding for scripts that keep exceeding a limit.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct AbortFindingTests {
    @Test func aScriptThatKeepsBeingAbortedIsReported() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        func findings() throws -> [DoctorView.Finding] {
            try cluster.run(for: .seconds(4))
            return try cluster.admin(API.Doctor()).findings.filter { $0.code == "RK093" }
        }
        try cluster.configure("program.memory", "8MiB")
        let script = "return #string.rep('x', 2 ^ 24)"
        let digest = try cluster.pipeline([["SCRIPT", "LOAD", script]], on: cluster.connect())[0]
            .brief
        for _ in 0..<3 { #expect(try cluster.eval("error('no')", database: 1).isError) }
        for _ in 0..<2 { #expect(try cluster.eval(script, database: 1).isError) }
        #expect(try findings().isEmpty)
        #expect(
            try cluster.say("SELECT 1, MULTI, SET a 1, EVALSHA \(digest) 0, EXEC, GET a").hasSuffix(
                "nil"))
        let finding = try #require(try findings().first)
        #expect(finding.text.contains("_db1") && finding.text.contains("\(digest) (3 times)"))
        // Any user can cause it, so it must not fail the operator's checks.
        #expect(finding.severity == "notice")
    }
}
