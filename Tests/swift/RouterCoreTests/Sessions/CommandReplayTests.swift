// Commands that were sent to an inline hash whose name belongs to a table by now.

import KVBase
import Testing

@testable import RouterCore

@Suite struct CommandReplayTests {
    @Test(arguments: 1...UInt64(20))
    func aPipelineIsReplayedInOrder(seed: UInt64) {
        let host = TestHost.withPrograms(seed: seed)
        let client = host.connect()
        host.claim("h:1")
        client.send([
            "HSET h:1 a 1 b 2", "HMGET h:1 b x a", "HGETALL h:1", "SET k v", "HDEL h:1 a",
            "HLEN h:1", "HSET h:1 b 3", "HGET h:1 b", "GET h:1", "MGET k h:1",
        ])
        host.run(fragmented: true)
        host.wait(.milliseconds(200))
        #expect(
            client.takeReplies() == [
                "2", "[2 nil 1]", "[a 1 b 2]", "OK", "1", "1", "0", "3", "-WRONGTYPE", "[v nil]",
            ])
    }

    @Test func theNameOfADroppedTableIsFree() {
        let host = TestHost.withPrograms()
        let client = host.connect()
        host.claim("h:1", isDropped: true)
        client.send(["HGETALL h:1", "GET h:1", "EXISTS h:1", "HSET h:1 a 1", "HGET h:1 a"])
        host.wait(.milliseconds(200))
        #expect(client.takeReplies() == ["[]", "nil", "0", "1", "1"])
    }

    @Test func aDepartedClientsCommandsAreNotReplayed() {
        let host = TestHost.withPrograms()
        let client = host.connect()
        host.claim("h:1")
        host.isHolding = true
        #expect(host.exchange(client, "HLEN h:1", "HSET h:1 a 1").isEmpty)
        while !host.responses.isEmpty { host.deliverResponse(0) }
        host.run()
        #expect(!host.tableRequests.isEmpty)
        client.close()
        host.run()
        host.isHolding = false
        let successor = host.connect()
        host.wait(.milliseconds(200))
        #expect(host.exchange(successor, "HLEN h:1") == ["0"])
    }
}
