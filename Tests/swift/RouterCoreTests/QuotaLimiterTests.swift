// Token buckets, debt, and what a router reports.

import KVBase
import SecurityCore
import ShardCore
import Testing

@testable import RouterCore

private let shop = QuotaSubject(.user, "shop")

private final class LimitedRouter {
    var limiter = QuotaLimiter()
    private let map = ClusterMap()
    var now = Instant.origin

    func set(
        requests: UInt64 = 0, bytes: UInt64 = 0, parts: UInt64 = QuotaShare.whole,
        isProvisional: Bool = false
    ) {
        let share = QuotaShare(
            Quota(shop, QuotaAmounts(requests: requests, bytes: bytes)),
            parts: QuotaAmounts(requests: parts, bytes: parts), isProvisional: isProvisional)
        limiter.apply([share], now: now)
    }

    /// How many of `count` commands are admitted, `milliseconds` from now.
    func offer(_ count: Int, bytes: UInt64 = 10, after milliseconds: UInt64 = 0) -> Int {
        now = now + .milliseconds(milliseconds)
        return (0..<count).count { _ in
            if limiter.mayRestrict, refusal() != nil { return false }
            charge(.request(bytes: Int(bytes)))
            return true
        }
    }

    /// Sends up to `count` reads, until one has to wait. Returns how many were sent.
    func pipeline(_ count: Int) -> Int {
        (0..<count).count { _ in
            if limiter.mayRestrict, admit() == .delay { return false }
            charge(.request(bytes: 0))
            return true
        }
    }

    func respond(bytes: UInt64) { charge(.response(bytes: Int(bytes))) }

    func read(_ count: Int, bytes: UInt64) {
        for _ in 0..<count {
            charge(.request(bytes: 0))
            respond(bytes: bytes)
        }
    }

    func charge(_ charge: QuotaCharge) {
        limiter.charge(charge, user: UserKey("shop"), table: nil, now: now)
    }

    /// A command on a table that has the limited user's name.
    func admit(user: String = "shop", hasPendingReplies: Bool = true) -> QuotaLimiter.Admission {
        var scope = QuotaScope(user: user)
        Bytes("shop".utf8).withUnsafeBytes { scope.add(keys: [$0], in: map) }
        return limiter.admit(scope, hasPendingReplies: hasPendingReplies, now: now)
    }

    func refusal() -> DatabaseError? {
        if case .refuse(let error) = admit() { error } else { nil }
    }

    func report() -> [QuotaUsage] { limiter.takeReport(now: now) }
}

@Suite struct QuotaLimiterTests {
    private let router = LimitedRouter()

    @Test func aBurstIsOneSecondOfTheShare() {
        router.set(requests: 100, parts: 250_000)
        #expect(router.offer(200, after: 60_000) == 25)
        #expect(router.admit(user: "other") == .run)
    }

    @Test(arguments: [(100, 1_000_000, 2_100), (1, 1_000_000, 21), (3, 100_000, 7)])
    func theRateHoldsOverTime(limit: Int, parts: Int, expected: Int) {
        router.set(requests: UInt64(limit), parts: UInt64(parts))
        var admitted = router.offer(200)
        for _ in 0..<400 {
            admitted += router.offer(20, after: 50)
            router.set(requests: UInt64(limit), parts: UInt64(parts))
        }
        #expect(admitted == expected)
    }

    @Test func theErrorSaysWhenSeveralCommandsFit() {
        router.set(requests: 100)
        #expect(router.offer(101) == 100)
        let text = "quota exceeded: user shop is limited to 100 requests/s; retry in 100 ms"
        #expect(router.refusal() == DatabaseError(.overloaded, text))
        #expect(router.offer(50, after: 99) == 0)
        #expect(router.offer(50, after: 1) == 10)
    }

    @Test func aLargeValuePassesAndIsPaidOff() {
        router.set(requests: 100, bytes: 1_000)
        #expect(router.offer(2, bytes: 11_000) == 1)
        #expect(router.refusal()?.message.hasSuffix("1000 bytes/s; retry in 10100 ms") == true)
        #expect(router.offer(1, after: 10_000) == 0)
        #expect(router.offer(1, after: 100) == 1)
    }

    @Test func reservationsFollowRecentSizesAndRefuseNothing() {
        router.set(bytes: 100_000)
        #expect(router.pipeline(64) == 1)
        #expect(router.refusal() == nil)
        #expect(router.admit(hasPendingReplies: false) == .run)
        router.respond(bytes: 0)
        router.read(1_000, bytes: 0)
        #expect(router.pipeline(64) == 64)
        for _ in 0..<64 { router.respond(bytes: 0) }
        router.read(1, bytes: 10_000)
        #expect(router.pipeline(64) == 9)
        for _ in 0..<9 { router.respond(bytes: 0) }
        #expect(router.offer(1, bytes: 30_000) == 1)
        #expect(router.pipeline(64) == 1)
    }

    @Test func oneResponseReleasesAllKeysOfARequest() {
        router.set(bytes: 100_000)
        for _ in 0..<9 { router.charge(.additionalKey) }
        router.read(1, bytes: 50)
        #expect(router.admit() == .run)
        #expect(router.limiter.statistics.first?.used == QuotaAmounts(requests: 10, bytes: 50))
    }

    @Test func aRefusalByOneQuotaPrecedesADelayByAnother() {
        let quotas = [
            Quota(shop, .init(bytes: 100)), Quota(QuotaSubject(.table, "shop"), .init(requests: 1)),
        ]
        let whole = QuotaAmounts(requests: QuotaShare.whole, bytes: QuotaShare.whole)
        router.limiter.apply(quotas.map { QuotaShare($0, parts: whole) }, now: router.now)
        router.charge(.request(bytes: 1))
        #expect(router.admit() == .delay)
        router.limiter.charge(
            .request(bytes: 1), user: UserKey("other"), table: "shop", now: router.now)
        #expect(router.refusal()?.message.hasPrefix("quota exceeded: table shop") == true)
    }

    @Test func unansweredRequestsExpireUnderTraffic() {
        router.set(bytes: 1_000)
        #expect(router.pipeline(2) == 1)
        for expected in [0, 1] {
            router.read(3, bytes: 0)
            _ = router.report()
            #expect(router.pipeline(2) == expected)
        }
    }

    @Test func aLimitOnRequestsReservesNothing() {
        router.set(requests: 1)
        #expect(router.pipeline(2) == 2)
        #expect(router.refusal()?.message.hasSuffix("1 request/s; retry in 1100 ms") == true)
    }

    @Test func onlyAChangeOfItsLimitCancelsADebt() {
        router.set(bytes: 1_000, parts: 1_000)
        #expect(router.offer(2, bytes: 500) == 1)
        router.set(requests: 5, bytes: 1_000)
        #expect(router.offer(1) == 0)
        router.set(requests: 5, bytes: 1_001)
        #expect(router.offer(9) == 5)
        router.limiter.apply([], now: router.now)
        #expect(router.offer(9) == 9)
        #expect(!router.limiter.hasQuotas)
    }

    @Test func aProvisionalShareReplacesNoOther() {
        router.set(requests: 100, parts: 900_000, isProvisional: true)
        router.set(requests: 100, parts: 100_000, isProvisional: true)
        #expect(router.offer(50) == 50)
        router.set(requests: 100, parts: 100_000)
        #expect(router.offer(50) == 10)
    }

    @Test func aRouterThatRunsShortAsksForTheWholeLimit() {
        router.set(requests: 1_000, parts: 100_000)
        #expect(router.offer(20, after: 500) == 20)
        let used = QuotaAmounts(requests: 40, bytes: 400)
        #expect(router.report() == [QuotaUsage(shop, used: used, demand: used)])
        #expect(router.offer(130, after: 500) == 100)
        let short = router.report().first
        #expect(short?.demand == QuotaAmounts(requests: 1_000, bytes: 2_000))
        #expect(short?.refused == QuotaAmounts(requests: 60))
        _ = router.offer(0, after: 500)
        #expect(router.report().isEmpty)
        #expect(!router.limiter.mayRestrict)
    }

    @Test func extremeFiguresDoNotOverflow() {
        router.set(requests: QuotaAmounts.max, bytes: QuotaAmounts.max)
        #expect(router.offer(2, bytes: 1 << 50, after: 1 << 40) == 1)
        router.set(bytes: 1, parts: 1)
        #expect(router.offer(2, bytes: 1 << 50) == 1)
        #expect(router.report().count == 1)
    }

    @Test(arguments: [0, QuotaShare.whole + 1])
    func anImpossibleShareIsMalformed(parts: UInt64) {
        var writer = ByteWriter()
        QuotaShare(Quota(shop, QuotaAmounts(requests: 1)), parts: .init(requests: parts, bytes: 1))
            .encode(into: &writer)
        #expect(throws: DatabaseError.self) {
            try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try QuotaShare(from: &reader)
            }
        }
    }
}
