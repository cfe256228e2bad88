import ClusterSimulator
import RESP
import Testing

@Suite struct ListCursorTests {
    @Test(arguments: [
        "KV.CREATE t", "KV.CREATE t SPLIT b c", "KV.CREATE t PARTITION HASH VRANGES 4",
        "KV.CREATE t CONSISTENCY QUORUM", "HSET t a1 v", "KV.PUT t a1 v",
    ])
    func aCursorNeverLeavesTheBounds(creation: String) throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        try cluster.say("\(creation), HSET t a1 v a2 v b v b1 v c v c1 v c2 v")
        func keys(_ options: String) throws -> [String] {
            let reply = try cluster.pipeline(
                commands("KV.LIST t \(options)"), on: cluster.connect())
            let page = try #require(reply[0].elements?[1].elements)
            return stride(from: 0, to: page.count, by: 3).map { page[$0].brief }
        }
        for (last, rest) in [("a1", ["b", "b1"]), ("b", ["b1"]), ("c", []), ("c1", [])] {
            let page = try cluster.redis("KV.LIST", "t", "FROM", last, "LIMIT", "1")
            let cursor = try #require(page.elements?[0].text)
            #expect(try keys("FROM b TO c CURSOR \(cursor)") == rest)
            #expect(try keys("CURSOR \(cursor) FROM b TO c") == rest)
        }
    }
}
