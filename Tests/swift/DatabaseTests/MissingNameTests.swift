// A write to a missing name creates an ordinary hash, and never a table.

import AdminAPI
import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct MissingNameTests {
    private static let writes = [
        "HSET @ f 1", "HMSET @ f 1", "HSETNX @ f 1", "HINCRBY @ f 1", "HINCRBYFLOAT @ f 1",
        "HSETEX @ FIELDS 1 f 1", "KV.PUT @ f 1", "KV.PUT @ f 1 IF ABSENT", "KV.PUT @ f 1 ACKS ALL",
        "MULTI, HSET @ f 1, EXEC", "HSET @ f 1 g 2, KV.DEL @ g", "HSET @ f 0, KV.PUT @ f 1",
    ]

    private func start(_ version: FormatVersion = .highest, isSplit: Bool = false) throws
        -> SimulatedCluster
    {
        var configuration = ClusterConfiguration()
        configuration.controllerOptions.initialFormat = version
        let cluster = try SimulatedCluster.start(configuration)
        guard isSplit else { return cluster }
        try cluster.say("SET k v")
        try cluster.admin(API.Split(table: "_keys", at: "m", to: "none"))
        try cluster.waitUntilSettled()
        return cluster
    }

    @Test(arguments: [FormatVersion.lowest, .highest], [false, true])
    func everyWriteCreatesAHash(version: FormatVersion, isSplit: Bool) throws {
        let cluster = try start(version, isSplit: isSplit)
        defer { cluster.shutDown() }
        // The transaction is refused before that format version, where the hash cannot get pages.
        let queued = version < .recordsInHashes && isSplit ? [] : ["MULTI, KV.PUT @ f 1, EXEC"]
        for (index, write) in (queued + Self.writes).enumerated() {
            try cluster.say(write.replacing("@", with: "h\(index)"))
            try cluster.expect(
                "HGETALL @, EXPIRE @ 99, KV.TABLES, HDEL @ f, EXISTS @"
                    .replacing("@", with: "h\(index)"), "[f 1] 1 [] 1 0")
        }
    }

    @Test func aRefusedWriteCreatesNothing() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let sequencer = try cluster.say("KV.PUT other f 1")
        try cluster.expect(
            "KV.PUT h f 1 IF \(sequencer), HSETEX h FXX FIELDS 1 f 1, EXISTS h, FLUSHALL, DBSIZE",
            "CONDITION 0 0 OK 0")
    }

    @Test func recordsOutgrowAnInlineHash() throws {
        let cluster = try start()
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 20_000)
        let writes = (0..<100).map { ["KV.PUT", "h", "f\($0)", value] }
        #expect(try !cluster.pipeline(writes, on: cluster.connect()).contains(where: \.isError))
        try cluster.expect("HLEN h, KV.TABLES", "100 []")
    }
}
