// Backpressure, and the ways in which a connection ends.

import KVBase
import Testing

@testable import RouterCore

@Suite struct SessionFlowTests {
    private let host = TestHost { $0.inputBytesMax = 1 << 20 }

    private func connectWithUnread(mebibytes: Int) -> TestClient {
        host.connect {
            $0.isReadingReplies = false
            $0.extraUnreadBytes = mebibytes << 20
        }
    }

    /// Reads count as 64 KiB each until values have been seen.
    @Test(arguments: [("HSET t a 1", 1_024), ("HGET t a", 64)])
    func commandsInFlightAreBounded(command: String, bound: Int) {
        host.isHolding = true
        let client = host.connect { $0.send(Array(repeating: command, count: 1_500)) }
        host.run()
        #expect(host.responses.count == bound && client.isPaused)
        host.isHolding = false
        #expect(host.exchange(client).count == 1_500)
        #expect(!client.isPaused)
    }

    @Test func bytesInFlightAreBounded() {
        host.isHolding = true
        let command = "HSET t a " + String(repeating: "x", count: 100_000)
        let client = host.connect { $0.send(Array(repeating: command, count: 60)) }
        host.run()
        // The command that takes the total above 4 MiB is the last.
        #expect(host.responses.count == 42 && client.isPaused)
        host.isHolding = false
        #expect(host.exchange(client).count == 60)
    }

    @Test func repliesBehindASlowCommandAreBounded() {
        host.isHolding = true
        let echo = "*2\r\n$4\r\nECHO\r\n$500000\r\n\(String(repeating: "x", count: 500_000))\r\n"
        let client = host.connect { $0.send(["GET a"]) }
        client.send(raw: String(repeating: echo, count: 9))
        #expect(host.exchange(client, "INCR a") == [])
        #expect(host.store.writeCount == 0)
        host.isHolding = false
        #expect(host.exchange(client).last == "1")
    }

    @Test func aClientThatReadsLateGetsAHigherLimit() {
        let client = connectWithUnread(mebibytes: 2)
        for _ in 0..<2 { #expect(host.exchange(client, "INCR a") == []) }
        host.wait(.milliseconds(90))
        #expect(client.isPaused && host.store.writeCount == 1)
        host.wait(.milliseconds(10))
        #expect(!client.isPaused && host.store.writeCount == 2)
    }

    @Test func aStuckClientIsRefusedUntilItReads() {
        let client = connectWithUnread(mebibytes: 129)
        #expect(host.exchange(client, "INCR a") == [])
        client.send(["INCR a", "SELECT 1", "RESET", "MULTI", "INCR a", "EXEC"])
        host.wait(.seconds(4))
        #expect(client.isPaused)
        host.wait(.seconds(2))
        client.isReadingReplies = true
        #expect(
            host.exchange(client) == ["1", "-TRYAGAIN", "OK", "RESET", "OK", "QUEUED", "-TRYAGAIN"])
        #expect(host.exchange(client, "INCR a") == ["2"])
    }

    @Test(arguments: [(false, "-TRYAGAIN"), (true, "1")])
    func valuesAreDroppedOnlyWhileRepliesAreUnread(hasRead: Bool, reply: String) {
        let client = connectWithUnread(mebibytes: 192)
        host.isHolding = true
        #expect(host.exchange(client, "PING", "INCR a", "GET a") == [])
        client.isReadingReplies = hasRead
        host.isHolding = false
        host.run()
        client.isReadingReplies = true
        #expect(host.exchange(client) == ["PONG", "1", reply])
    }

    @Test func theClientWithTheMostUnfinishedInputIsClosed() {
        let (large, small) = (host.connect(), host.connect())
        let command = "SET a " + String(repeating: "x", count: 20_000)
        large.send(["MULTI"] + Array(repeating: command, count: 40))
        host.run()
        small.send(["MULTI"] + Array(repeating: command, count: 20))
        #expect(host.exchange(large).last == "-TRYAGAIN")
        #expect(large.isClosed && !small.isClosed)
    }

    @Test(arguments: [false, true])
    func earlierCommandsAreAnsweredBeforeClosing(isMalformed: Bool) {
        let (ending, reply) = isMalformed ? ("*1\r\n$x\r\n", "-ERR") : ("QUIT\r\n", "OK")
        let client = host.connect { $0.send(raw: "INCR a\r\n\(ending)INCR a\r\n") }
        #expect(host.exchange(client) == ["1", reply])
        #expect(client.isClosed && host.store.writeCount == 1)
    }

    @Test func completeCommandsRunAfterTheInputEnds() {
        host.isHolding = true
        let client = host.connect { $0.send(raw: "INCR a\r\nWATCH a\r\nINCR a\r\nINCR") }
        host.run()
        client.session?.drain()
        host.isHolding = false
        #expect(host.exchange(client) == ["1", "OK", "2"])
        #expect(client.isClosed)
    }

    @Test func aDepartedClientsResponseReachesNobody() {
        host.isHolding = true
        let first = host.connect { $0.send(["INCR a"]) }
        weak let session = first.session
        host.wait(.milliseconds(200))
        first.close()
        host.run()
        #expect(session == nil)
        #expect(host.router.statistics.abandonedRequests == 1)
        let second = host.connect()
        #expect(host.exchange(second, "INCR a") == [])
        while !host.responses.isEmpty { host.deliverResponse(0) }
        #expect(host.exchange(second) == ["2"])
    }

    @Test func shutdownClosesBusyClientsWithADataReply() {
        let (idle, busy, slow) = (host.connect(), host.connect(), host.connect())
        slow.send(raw: "GET")
        host.wait(Router.idleCloseDelay)
        #expect(host.exchange(busy, "PING") == ["PONG"])
        host.router.shutdown = .closingIdle
        #expect(host.exchange(busy, "PING") == ["PONG"])
        #expect(idle.isClosed && !busy.isClosed)
        #expect(host.exchange(busy, "INCR a") == ["1"])
        #expect(busy.isClosed && !slow.isClosed)
        host.router.shutdown = .draining
        host.run()
        #expect(host.router.isIdle)
    }
}
