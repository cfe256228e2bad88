// Command definitions on the router's executors.

import KVBase
import Testing

@testable import RouterCore

@Suite struct CommandExecutionTests {
    private let host = TestHost()

    @Test(arguments: ["t", "inline:1"])
    func bothKindsOfHashGiveTheSameReplies(name: String) {
        let host = TestHost.withPrograms()
        let replies = host.exchange(
            host.connect(), "HMSET \(name) a 1", "HSET \(name) a 10 y 2 z 3",
            "HMGET \(name) z x a z", "HSTRLEN \(name) a", "HTTL \(name) FIELDS 2 x z",
            "HDEL \(name) a a x z", "HEXISTS \(name) a", "HGET \(name) y", "HSET \(name) a 1 b")
        #expect(replies == ["OK", "2", "[3 nil 10 3]", "2", "[-2 -1]", "2", "0", "2", "-ERR"])
    }

    @Test func pipelinedRepliesKeepTheirOwnArguments() {
        let replies = host.exchange(
            host.connect(), "SET a hello", "GETRANGE a 0 1", "GETRANGE a -2 -1",
            "SET a x GET", "SET a y")
        #expect(replies == ["OK", "he", "lo", "hello", "OK"])
    }

    @Test func aVariantIsSentAsTheCommandItStandsFor() {
        let client = host.connect()
        host.isHolding = true
        client.send(["GETEX a", "GETEX b PERSIST"])
        host.wait(.seconds(6))
        #expect(client.takeReplies() == ["-UNAVAILABLE", "-UNKNOWN"], "only a write is in doubt")
    }
}
