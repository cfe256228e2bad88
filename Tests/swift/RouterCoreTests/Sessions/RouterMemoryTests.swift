// Input and unread replies share the router's one memory budget.

import KVBase
import LeaderCommands
import Testing
import WireProtocol

@testable import RouterCore

@Suite struct RouterMemoryTests {
    private let host = TestHost { $0.budgetBytes = 8 << 20 }
    private let value = String(repeating: "x", count: 500_000)

    private func connect(unreadKibibytes: Int) -> TestClient {
        host.connect { ($0.isReadingReplies, $0.extraUnreadBytes) = (false, unreadKibibytes << 10) }
    }

    @Test func aLargeReadIsRefusedUntilAStalledClientHasGone() {
        let client = host.connect()
        #expect(host.exchange(client, "HSET t large \(value) small 1") == ["2"])
        let (larger, smaller) = (connect(unreadKibibytes: 5_000), connect(unreadKibibytes: 3_000))
        host.wait(.milliseconds(200))
        #expect(host.exchange(client, "HGET t large", "HGET t small") == ["-TRYAGAIN", "1"])
        // Without a refusal, nobody needs their memory.
        host.wait(StallWatch.delay * 2)
        #expect(!larger.isClosed && !smaller.isClosed)
        #expect(host.exchange(client, "HGET t large") == ["-TRYAGAIN"])
        #expect(larger.isClosed && !smaller.isClosed)
        #expect(host.exchange(client, "HGET t large") == [value])
    }

    @Test func inputAndRepliesCountTogether() {
        let (reader, writer) = (connect(unreadKibibytes: 6_000), host.connect())
        host.wait(.milliseconds(200))
        writer.send(["MULTI"] + Array(repeating: "SET a \(value)", count: 7))
        host.run()
        #expect(reader.isClosed && !writer.isClosed)
    }

    @Test func theLargestInputIsRefused() {
        let clients = [7, 6, 6].map { count in
            let client = host.connect()
            client.send(["MULTI"] + Array(repeating: "SET a \(value)", count: count))
            host.run()
            return client
        }
        #expect(clients.map(\.isClosed) == [true, false, false])
        #expect(clients[0].takeReplies().last == "-TRYAGAIN")
    }

    @Test func oneMessageToManySubscribersStaysWithinTheBudget() {
        let subscribers = (0..<40).map { _ in host.connect() }
        for subscriber in subscribers {
            #expect(host.exchange(subscriber, "SUBSCRIBE a").count == 1)
            subscriber.isReadingReplies = false
        }
        #expect(host.exchange(host.connect(), "PUBLISH a \(value)") == ["40"])
        #expect((14...19).contains(subscribers.count { !$0.isClosed }))
    }

    @Test(arguments: [true, false])
    func aReplyInPiecesWaitsTenSecondsForMemory(isRead: Bool) throws {
        // Each of them holds too little to count as stalled.
        let others = (0..<6).map { _ in connect(unreadKibibytes: 900) }
        let client = host.connect()
        host.wait(.milliseconds(200))
        host.isHolding = true
        #expect(host.exchange(client, isRead ? "SMEMBERS a" : "SPOP a").isEmpty)
        let token = try #require(host.responses.first).bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try reader.readUInt32()
        }
        var result = ByteWriter()
        result.write(ReplyTransfer.tag)
        result.write(UInt64(7))
        for size: UInt32 in [40, 4 << 20] { result.write(size) }
        result.writeRaw(ProgramResult().encode())
        try TestStore.Result(payload: result.take()).response(token: token).withUnsafeBytes {
            try host.router.receiveResponses(from: NodeID(1), $0)
        }
        host.wait(.milliseconds(9_900))
        #expect(host.pieceRequests.isEmpty && client.takeReplies().isEmpty)
        #expect(others.allSatisfy { !$0.isClosed })
        host.wait(.milliseconds(200))
        let request = try #require(host.pieceRequests.first).withUnsafeBytes {
            var reader = ByteReader($0)
            return try PieceRequest(from: &reader)
        }
        // A request for no pieces releases the replies.
        #expect(request.transfer == 7 && request.indexes.isEmpty == isRead)
        #expect(client.takeReplies() == (isRead ? ["-TRYAGAIN"] : []))
    }

    @Test(arguments: [(1, true, 512), (24, true, 1_024), (24, false, 12_288)])
    func aRouterWithoutALimitLeavesTheMachineToOthers(
        gibibytes: Int, isShared: Bool, mebibytes: Int
    ) {
        var settings = RouterSettings()
        settings.limitMemory(to: UInt64(gibibytes) << 30, isShared: isShared)
        #expect(settings.budgetBytes == mebibytes << 20)
    }

    @Test func aClientThatMakesProgressIsNotStalled() {
        var watch = StallWatch()
        var verdicts: [Bool] = []
        for (step, progress) in [1, 2, 2, nil, nil, 2].enumerated() {
            watch.observe(progress, at: .origin + StallWatch.delay * UInt64(step))
            verdicts.append(watch.isStalled)
        }
        #expect(verdicts == [false, false, true, false, false, false])
    }
}
