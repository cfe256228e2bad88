// The commands that kvctl 0.4 sends to export and import keys, and the replies that it depends on.

import ClusterSimulator
import KVBase
import RESP
import SimulatedHosts
import Testing

@Suite struct ReleasedToolTests {
    @Test func aHashWithPagesIsNotTakenForATable() throws {
        let cluster = try SimulatedCluster.start()
        defer { cluster.shutDown() }
        let value = String(repeating: "v", count: 50_000)
        try cluster.expect("HSET h:1 a \(value) b \(value), KV.CREATE t", "2 OK")
        let tool = cluster.connect()
        try cluster.expect(
            "SELECT 0, TYPE h:1, OBJECT ENCODING h:1, OBJECT ENCODING t",
            "OK hash hashtable hashtable", on: tool)
        #expect(try cluster.say("KV.DESCRIBE t", on: tool).hasPrefix("[name t "))
        let reply = try cluster.pipeline([["KV.DESCRIBE", "h:1"]], on: tool)[0]
        #expect(LegacyText.isMissingTable(reply.text ?? ""))

        // Every other sequence gets the description, as in release 0.3.
        for start in ["SELECT 0", "OBJECT ENCODING h:1", "SELECT 0, OBJECT ENCODING h:1, HLEN h:1"]
        {
            #expect(try cluster.say("\(start), KV.DESCRIBE h:1").hasSuffix("stored-in _keys]"))
        }
    }

    @Test(arguments: [false, true]) func xinfoIsListedOnceEveryLeaderHasIt(isFinalized: Bool) throws
    {
        var configuration = ClusterConfiguration()
        if !isFinalized { configuration.controllerOptions.initialFormat = .sixth }
        let cluster = try SimulatedCluster.start(configuration)
        defer { cluster.shutDown() }
        try cluster.expect("XADD s 1-0 f v", "1-0")
        let names = try #require(try cluster.redis("COMMAND", "LIST").elements).map(\.brief)
        #expect(names.contains("xadd") && names.contains("xinfo") == isFinalized)
        #expect(try cluster.say("XINFO STREAM s").hasPrefix("[length 1 "))
    }
}
