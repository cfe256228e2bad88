// Commands that read a range of records from several shards.

import KVBase
import Testing

@testable import RouterCore

@Suite struct ScanExecutionTests {
    private let host = TestHost()

    @Test(arguments: ["t", "inline:1"])
    func scansSeeEarlierWritesButNotLaterOnes(name: String) {
        let host = TestHost.withPrograms()
        let replies = host.exchange(
            host.connect(), "HSET \(name) a 1 b 2 c 3 z 4", "HGETALL \(name)", "HDEL \(name) b",
            "HKEYS \(name)", "HVALS \(name)", "HLEN \(name)", "HSCAN \(name) 0 MATCH z",
            "HDEL \(name) a c", "HRANDFIELD \(name) -2 WITHVALUES")
        #expect(
            replies == [
                "4", "[a 1 b 2 c 3 z 4]", "1", "[a c z]", "[1 3 4]", "3", "[0 [z 4]]", "2",
                "[z 4 z 4]",
            ])
    }

    @Test func keysAreSearchedAndCounted() {
        let replies = host.exchange(
            host.connect(), "RANDOMKEY", "MSET a 1 ab 2 b 3", "KEYS *b", "DBSIZE", "SCAN 0 MATCH a*"
        )
        #expect(replies == ["nil", "OK", "[ab b]", "3", "[0 [a ab]]"])
    }

    @Test func aListContinuesBehindTheLongestKey() {
        let (client, key) = (host.connect(), String(repeating: "a", count: Limits.keyBytesMax - 1))
        #expect(host.exchange(client, "HSET t \(key) 1", "HSET t b 2") == ["1", "1"])
        let first = host.exchange(client, "KV.LIST t LIMIT 1").joined().utf8
        let cursor = String(decoding: first.dropFirst().prefix { $0 != 0x20 }, as: UTF8.self)
        let second = host.exchange(client, "KV.LIST t LIMIT 5 CURSOR \(cursor)").joined()
        #expect(second.prefix(10) == "[nil [b 2 ")
    }

    @Test func aScanContinuesAtAnotherRouter() {
        let hosts = [host, TestHost(seed: 2)]
        let clients = hosts.map { $0.connect() }
        for (host, client) in zip(hosts, clients) {
            #expect(host.exchange(client, "HSET t a 1 b 2 c 3 d 4 e 5 z 6") == ["6"])
        }
        // A cursor of this scan must not be mistaken for one of the other router.
        #expect(hosts[1].exchange(clients[1], "HSCAN t 0 COUNT 4").count == 1)
        var (cursor, found) = ("0", "")
        for turn in 0..<6 where turn == 0 || cursor != "0" {
            let page = hosts[turn % 2]
                .exchange(clients[turn % 2], "HSCAN t \(cursor) COUNT 1 NOVALUES").joined()
            cursor = page.filter(\.isNumber)
            found += page.filter(\.isLetter)
        }
        #expect(found == "abcdez" && cursor == "0")
    }

    @Test func aFailedScanDoesNotAffectTheNext() {
        let client = host.connect()
        #expect(host.exchange(client, "HSET t a 1 z 2") == ["2"])
        host.nodeErrors = [.invalidRequest]
        #expect(host.exchange(client, "HLEN t", "HKEYS t") == ["-ERR", "[a z]"])
    }

    @Test(arguments: [false, true])
    func aLargeReplyIsWrittenInParts(closesEarly: Bool) {
        let (client, value) = (host.connect(), String(repeating: "v", count: 300 << 10))
        for key in ["a", "b", "z"] {
            #expect(host.exchange(client, "HSET t \(key) \(value)") == ["1"])
        }
        #expect(host.exchange(client, "HVALS t", "HDEL t a").isEmpty)
        #expect(client.writtenBytes > value.utf8.count)
        if closesEarly {
            client.close()
            host.run()
        }
        host.wait(.milliseconds(50))
        let sizes = client.takeReplies().map(\.utf8.count)
        #expect(sizes == (closesEarly ? [] : [3 * value.utf8.count + 4, 1]))
        #expect(host.exchange(host.connect(), "HLEN t") == [closesEarly ? "3" : "2"])
    }
}
