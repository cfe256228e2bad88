// A byte quota counts what short commands write.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import Testing

@Suite struct WrittenBytesTests {
    /// Commands, and whether they write more than the quota allows. `big` has 100 KB, and `list` half as much.
    private static let cases: [(script: String, isCharged: Bool)] = [
        ("SETBIT new 400000 1", true), ("SETBIT big 9 1", true), ("BITOP NOT new2 big", true),
        ("SETRANGE new3 50000 x", true), ("APPEND big x", true), ("COPY big new4", true),
        ("COPY list new5", true), ("MULTI, APPEND big x, GET none, EXEC", true),
        ("MULTI, APPEND big x, LLEN list, EXEC", true),
        ("EVAL redis.call('set'|'new6'|('x'):rep(50000)) 0", true),
        ("EVAL redis.call('rpush'|'new7'|('x'):rep(50000)) 0", true),
        ("EXPIRE big 1000, PERSIST big", false),
        ("EVAL redis.call('expire'|'big'|1000) 0", false),
        ("RPUSH list a, LPOP list, LSET list 500 b, LPUSH list c", false),
        ("DEL new, SET small 1, INCR small, APPEND small 0", false),
        ("SETRANGE medium 30000 x, APPEND medium x, SETBIT medium 9 1", false),
        ("MULTI, APPEND medium x, COPY medium medium2, LLEN list, EXEC", false),
        ("EVAL redis.call('zadd'|'new8'|1|('x'):rep(10000)) 0", false),
    ]

    @Test(arguments: ["user default", "table _db1"])
    func whatIsWrittenIsCharged(subject: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.fillList("list", count: 1_000, database: 1)
        let client = cluster.connect()
        try cluster.expect("SELECT 1, SETRANGE big 100000 x", "OK 100001", on: client)
        let words = subject.split(separator: " ").map(String.init)
        for (number, (script, isCharged)) in Self.cases.enumerated() {
            // A new limit cancels the debt.
            try cluster.admin(
                API.SetQuota(kind: words[0], name: words[1], bytes: "\(2_000 + number)"))
            try cluster.run(for: .seconds(1))
            let pipeline = commands(script).map { $0.map { $0.replacing("|", with: ",") } }
            let replies = try cluster.pipeline(pipeline, on: client).map(\.brief)
            #expect(!replies.contains("ERR") && !replies.contains("TRYAGAIN"), "\(script)")
            let next = try cluster.say("GET none", on: client)
            #expect(next == (isCharged ? "TRYAGAIN" : "nil"), "\(script)")
        }
    }
}
