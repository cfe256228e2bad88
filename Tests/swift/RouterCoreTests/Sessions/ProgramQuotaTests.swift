// Quotas on commands whose cost only their leader knows.

import KVBase
import LeaderCommands
import ShardCore
import Testing
import WireProtocol

@testable import RouterCore

/// The user `reports` may send 100 requests per second, which gives its window ten places.
@Suite struct ProgramQuotaTests {
    private let host = TestHost()
    private var answeredCount = 0

    init() {
        host.addUsers("reports", "shop")
        setQuotas([Quota(QuotaSubject(.user, "reports"), QuotaAmounts(requests: 100))])
    }

    private func setQuotas(_ quotas: [Quota]) {
        let whole = QuotaAmounts(requests: QuotaShare.whole, bytes: QuotaShare.whole)
        host.router.quotas.apply(quotas.map { QuotaShare($0, parts: whole) }, now: host.now)
    }

    private var used: UInt64? { host.router.quotas.statistics.first?.used.requests }

    /// The tokens of all requests that nodes have got.
    private var sent: [UInt32] {
        host.responses.compactMap { response in
            response.bytes.withUnsafeBytes {
                var reader = ByteReader($0)
                return try? Response(from: &reader).token
            }
        }
    }

    /// Sends the commands on each of `count` connections. Nodes do not respond.
    private func start(_ count: Int, _ commands: String..., as user: String = "reports")
        -> [TestClient]
    {
        let clients = (0..<count).map { _ in host.logIn(user) }
        host.isHolding = true
        for client in clients { client.send(commands) }
        host.run()
        return clients
    }

    private func surcharge(_ requests: Int, for token: UInt32) throws {
        var writer = ByteWriter()
        Surcharge(token: token, table: TableID(2), requests: requests, bytes: 0)
            .encode(into: &writer)
        try writer.bytes.withUnsafeBytes { try host.router.receiveSurcharges(from: NodeID(1), $0) }
    }

    /// Answers each unanswered program of one command, and lets the router go on.
    private mutating func answer(surcharge requests: Int = 0) throws {
        var result = ProgramResult()
        result.replies = [Bytes(":1\r\n".utf8)]
        for token in sent[answeredCount...] {
            if requests > 0 { try surcharge(requests, for: token) }
            try TestStore.Result(payload: result.encode()).response(token: token).withUnsafeBytes {
                try host.router.receiveResponses(from: NodeID(1), $0)
            }
            answeredCount += 1
        }
        for _ in 0..<2 { host.run() }
    }

    @Test(arguments: [["SMEMBERS a"], ["EVAL x 0"], ["MULTI", "SCARD a", "EXEC"]])
    mutating func expensiveProgramsOvershootByOneWindow(commands: [String]) throws {
        let clients = start(50)
        for client in clients { client.send(commands) }
        host.run()
        #expect(sent.count == 10)
        try answer(surcharge: 59)
        #expect(sent.count == 10 && used == 600)
        #expect(clients.count { $0.takeReplies().last == "-TRYAGAIN" } == 40)
    }

    @Test(arguments: [
        ["SCARD a"], ["EVAL return(1) 1 a"], ["EVAL_RO return(1) 0"],
        ["MULTI", "SCARD a", "EVAL x 0", "EXEC"],
        ["EVAL \(String(repeating: "x", count: 1_000)) 0"], ["SET a 1"],
    ])
    func theNameOfItsUserAddsNothingToARequestsCost(commands: [String]) {
        let costs = ["r", "monthly-reports"].map { name in
            let host = TestHost()
            host.addUsers(name)
            let quota = Quota(QuotaSubject(.user, name), QuotaAmounts(bytes: 1 << 20))
            let whole = QuotaAmounts(requests: QuotaShare.whole, bytes: QuotaShare.whole)
            host.router.quotas.apply([QuotaShare(quota, parts: whole)], now: host.now)
            let client = host.logIn(name)
            host.isHolding = true
            client.send(commands)
            host.run()
            return host.router.quotas.statistics[0].used
        }
        #expect(costs[0].bytes > 0 && costs[0] == costs[1])
    }

    /// Mutates one frame of each kind that tells a router about requests in flight.
    @Test func malformedReportsAreRefusedOrIgnored() throws {
        let blocked = host.logIn("reports")
        _ = start(2, "SCARD a")
        #expect(host.exchange(blocked, "BLPOP b 0").isEmpty)
        let (router, node) = (host.router!, NodeID(1))
        var (costs, surcharges, notices) = (ByteWriter(), ByteWriter(), ByteWriter())
        for token in sent {
            RequestCost(token: token, time: .seconds(2), isExecution: true).encode(into: &costs)
            RequestCost(token: token, time: .zero, isExecution: true).encode(into: &costs)
            Surcharge(token: token, table: TableID(2), requests: 9, bytes: 9).encode(
                into: &surcharges)
            WaitNotice(number: UInt64(token), cause: .written).encode(into: &notices)
        }
        let frames: [(Bytes, (UnsafeRawBufferPointer) throws -> Void)] = [
            (costs.take(), { try router.receiveCosts(from: node, $0) }),
            (surcharges.take(), { try router.receiveSurcharges(from: node, $0) }),
            (notices.take(), { try router.receiveWaitNotices(from: node, $0) }),
        ]
        var random = SeededRandom(seed: 1)
        for (body, receive) in frames {
            try body.withUnsafeBytes(receive)
            #expect(throws: DatabaseError.self) { try body.dropLast().withUnsafeBytes(receive) }
            for _ in 0..<500 {
                var mutated = body
                for _ in 0...random.below(8) {
                    mutated[Int(random.below(UInt64(body.count)))] =
                        [0, 1, 0x80, 0xFF][Int(random.below(4))]
                }
                try? mutated.withUnsafeBytes(receive)
                host.run()
            }
        }
        host.isHolding = false
        #expect(host.exchange(host.logIn("shop"), "SET k 1") == ["OK"])
    }

    @Test mutating func shortOnesOnlyWaitTheirTurnAndCountOnce() throws {
        let clients = start(50, "SCARD a")
        for served in stride(from: 10, through: 50, by: 10) {
            try answer()
            #expect(clients[served - 10..<served].allSatisfy { $0.takeReplies() == ["1"] })
        }
        #expect(used == 50)
    }

    @Test mutating func theWindowGrowsUntilASurchargeExhaustsTheQuota() throws {
        let clients = start(60, "SCARD a")
        try answer()
        #expect(sent.count == 30)
        try answer(surcharge: 5)
        // The debt is paid, but the window has not been idle for long.
        host.wait(.seconds(2))
        for client in clients { client.send(["SCARD a"]) }
        host.run()
        #expect(sent.count == 40)
    }

    @Test mutating func aPipelineTakesAPlaceForEachCommand() throws {
        let client = start(1)[0]
        client.send(Array(repeating: "SMEMBERS a", count: 40))
        host.run()
        // The leader ends the program after each command.
        for _ in 0..<40 { try answer(surcharge: 59) }
        #expect(
            client.takeReplies()
                == Array(repeating: "1", count: 10) + Array(repeating: "-TRYAGAIN", count: 30))
    }

    @Test(arguments: [("SCARD a", "shop"), ("SET a 1", "reports"), ("BLPOP a 0", "reports")])
    func otherUsersPlainCommandsAndWaitsNeedNoPlace(command: String, user: String) {
        _ = start(50, command, as: user)
        #expect(sent.count == 50)
    }

    @Test func aQuotaOnADatabaseHasAWindowToo() {
        setQuotas([Quota(QuotaSubject(.table, Table.keyspace), QuotaAmounts(bytes: 100))])
        _ = start(50, "SCARD a", as: "shop")
        #expect(sent.count == 4)
    }

    @Test func placesExpireAndWaitsEndWhileNodesStall() {
        let clients = start(300, "SCARD a")
        host.wait(.milliseconds(250))
        #expect(sent.count == 20)
        host.wait(.seconds(5), step: .milliseconds(125))
        #expect(sent.count < 250)
        #expect(clients.last?.takeReplies() == ["-TRYAGAIN"])
    }

    @Test func removingTheQuotaEndsTheWaits() {
        _ = start(50, "SCARD a")
        setQuotas([])
        host.run()
        #expect(sent.count == 50)
    }

    @Test func aClientThatHasLeftStillPays() throws {
        let client = start(1, "SMEMBERS a")[0]
        client.close()
        host.run()
        try surcharge(59, for: sent[0])
        try surcharge(1_000, for: 77)
        #expect(client.isClosed && used == 60)
    }
}
