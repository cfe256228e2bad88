// Storing quotas, and dividing them among routers.

import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit
@testable import MetadataRecovery

private let shop = QuotaSubject(.user, "shop")
private let quota = Quota(shop, QuotaAmounts(requests: 1_000))

@Suite struct QuotaTests {
    private func refusal(_ change: QuotaChange, _ bench: ControllerBench) -> String? {
        refusal(in: bench.step(.operationRequest(RequestID(1), .quota(change))))
    }

    private func refusal(in effects: [ControllerEffect]) -> String? {
        for case .operationResponse(_, .failure(let error)) in effects { return error.message }
        return nil
    }

    @Test func changesBuildOnEachOtherAndApplyOnceDurable() throws {
        let bench = try ControllerBench()
        bench.holdsStores = true
        #expect(refusal(.set(shop, requests: 5, bytes: nil), bench) == nil)
        #expect(refusal(.set(shop, requests: nil, bytes: 7), bench) == nil)
        #expect(bench.controller.quotas.stored.isEmpty)
        bench.release()
        let both = [Quota(shop, QuotaAmounts(requests: 5, bytes: 7))]
        #expect(bench.controller.quotas.stored == both)
        #expect(try ControllerBench(store: bench.store).controller.quotas.stored == both)
        #expect(refusal(.remove(shop), bench) == nil)
        bench.release()
        #expect(bench.store.durable.quotas.isEmpty)
    }

    @Test func aResigningControllerAnswers() throws {
        let bench = try ControllerBench()
        bench.holdsStores = true
        #expect(refusal(.set(shop, requests: 5, bytes: nil), bench) == nil)
        #expect(refusal(in: bench.step(.leaseLost)) != nil)
    }

    @Test(arguments: [
        (QuotaChange.set(shop, requests: 0, bytes: nil), "no limit"),
        (.set(shop, requests: .max, bytes: nil), "limit too high"),
        (.set(QuotaSubject(.table, "_x"), requests: 1, bytes: 1), "invalid table"),
        (.set(QuotaSubject(.user, "a b"), requests: 1, bytes: 1), "invalid user"),
        (.remove(shop), "unknown quota"),
    ])
    func aRefusalStoresNothing(change: QuotaChange, cause: String)
        throws
    {
        let bench = try ControllerBench()
        #expect(Golden.mismatch(refusal(change, bench), cause) == nil)
        #expect(bench.store.durable.quotas.isEmpty)
    }

    @Test func theirNumberIsBounded() throws {
        var quotas = Quotas(
            (1..<Quotas.countMax).map { Quota(QuotaSubject(.table, "t\($0)"), quota.limits) })
        _ = try quotas.accept(.set(shop, requests: 1, bytes: nil))
        _ = try quotas.accept(.set(shop, requests: 2, bytes: nil))
        #expect(throws: DatabaseError(.refused, "a cluster can have at most 1000 quotas")) {
            try quotas.accept(.set(QuotaSubject(.user, "other"), requests: 1, bytes: nil))
        }
    }

    @Test func aRestoreKeepsThem() throws {
        let (simulation, _) = MetadataRecoveryTests.cluster(seed: 1)
        simulation.loseControllers()
        var transaction = MetadataTransaction()
        transaction.put(StoreKey.quota(shop)) { quota.encode(into: &$0) }
        _ = simulation.store.commit(transaction)
        let backup = simulation.store.snapshot
        #expect(try InheritedMetadata(backup.records).quotas == [quota])
        _ = try simulation.rebuild(from: backup)
        #expect(simulation.store.durable.quotas == [quota])
    }
}

@Suite struct QuotaAllocatorTests {
    private let routers = (1...4).map { ConnectionID($0) }

    private func allocator(_ demands: [UInt64]) -> QuotaAllocator {
        var allocator = QuotaAllocator()
        for (router, demand) in zip(routers, demands) {
            let rate = QuotaAmounts(requests: demand)
            allocator.observe(
                [QuotaUsage(shop, used: rate, demand: rate)], from: router, now: .origin)
        }
        return allocator
    }

    /// Requests per second, rounded down.
    private func rates(_ allocator: QuotaAllocator, now: Instant = .origin) -> [UInt64] {
        allocator.divide([quota], among: routers, now: now).map { $0[0].parts.requests / 1_000 }
    }

    @Test func sharesAreMaxMinFair() {
        #expect(rates(allocator([0, 0, 0, 0])) == [250, 250, 250, 250])
        #expect(rates(allocator([1_000, 0, 0, 0])) == [962, 12, 12, 12])
        #expect(rates(allocator([QuotaAmounts.max, 1_000, 80, 160])) == [365, 365, 90, 180])
        #expect(rates(allocator([400, 80, 80, 80])) == [520, 160, 160, 160])
    }

    @Test func aShareSurvivesAPauseButNotIdleness() {
        var allocator = allocator([1_000, 400, 0, 0])
        allocator.observe([], from: routers[1], now: .origin)
        #expect(rates(allocator)[1] == 337)
        #expect(allocator.totals(of: shop, now: .origin).used.requests == 1_000)
        for _ in 0..<12 { allocator.observe([], from: routers[1], now: .origin) }
        #expect(rates(allocator)[1] == 12)
        #expect(rates(allocator, now: .origin + .seconds(5)) == [250, 250, 250, 250])
    }

    @Test func sharesAreProvisionalUntilARouterReports() {
        var allocator = allocator([0, 0])
        allocator.remove(routers[1])
        let shares = allocator.divide([quota], among: routers, now: .origin)
        #expect(shares.map { $0[0].isProvisional } == [false, true, true, true])
    }
}
