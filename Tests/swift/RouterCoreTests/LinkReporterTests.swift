// Which transactions a router reports to the controller, and how often.

import KVBase
import ShardCore
import Testing

@testable import RouterCore

@Suite struct LinkReporterTests {
    private let now = Instant.origin + .seconds(5)

    /// Each link as its shards, with `!` for a refusal.
    private func links(_ fixture: PlanFixture, _ plans: [String]...) -> [String] {
        var reporter = LinkReporter()
        for plan in plans { reporter.observe(fixture.plan(plan), in: fixture.map) { "shop" } }
        return (reporter.takeReport(now: now) ?? []).map {
            "\($0.first.rawValue)-\($0.second.rawValue)\($0.isRefused ? "!" : "")"
        }
    }

    @Test func severalRecordsAreLinked() {
        let fixture = PlanFixture()
        #expect(links(fixture, ["a d", "a e"]) == ["10-10"])
        #expect(links(fixture, ["watch a d", "a d", "a i"]) == ["10-11"])
        #expect(links(fixture, ["a d", "b d", "a e", "c i", "b i"]) == ["10-20", "10-31"])
        #expect(links(fixture, ["watch _keys d", "a d"]) == ["40-10"])
        #expect(links(fixture, ["a d", "b d"], ["b i", "a i"]) == ["10-20"])
    }

    @Test func oneKeyAndRedisKeysAreNotLinked() {
        #expect(links(PlanFixture(), ["watch a d", "a d", "a d 1"], ["_keys d", "_keys i"]) == [])
    }

    @Test func colocatedTablesAreLinkedOnlyToOtherSets() {
        var fixture = PlanFixture()
        for (index, set) in [UInt32(1), 1, 2].enumerated() {
            fixture.tables[index].colocation = Colocation(set: set)
        }
        // The last link of each report renews the set.
        #expect(links(fixture, ["a d", "a i"], ["a d", "b d"]) == ["10-11"])
        #expect(links(fixture, ["a d", "b d", "c d"]) == ["10-30", "10-20"])
        #expect(
            links(fixture, ["a d", "b x"], ["b y", "a e"], ["a i", "b x"]) == ["10-22!", "11-22!"])
    }

    @Test func aColocatedSetIsRenewedOnceAnHour() {
        var fixture = PlanFixture()
        fixture.tables[0].colocation = Colocation(set: 1)
        var reporter = LinkReporter()
        func report(after seconds: UInt64) -> Int? {
            reporter.observe(fixture.plan(["a d", "a i"]), in: fixture.map) { "" }
            return reporter.takeReport(now: now + .seconds(seconds))?.count
        }
        #expect([0, 10, 3_599, 3_600, 3_601].map(report) == [1, nil, nil, nil, 1])
    }

    @Test func theFirstReportIsPromptAndTheNextWaits() {
        let fixture = PlanFixture()
        var reporter = LinkReporter()
        reporter.observe(fixture.plan(["a d", "b d"]), in: fixture.map) { "" }
        #expect(reporter.takeReport(now: now)?.count == 1)
        #expect(reporter.nextWake == .distantFuture)
        reporter.observe(fixture.plan(["a d", "b d"]), in: fixture.map) { "" }
        #expect(reporter.nextWake == now + LinkReporter.interval)
        #expect(reporter.takeReport(now: now + .milliseconds(999)) == nil)
        #expect(reporter.takeReport(now: now + LinkReporter.interval)?.count == 1)
    }

    @Test func refusalsLeaveRoomAndNamesAreCutBetweenCharacters() throws {
        let fixture = PlanFixture()
        let map = fixture.map
        var reporter = LinkReporter()
        for shard in 1...UInt32(TransactionLink.countMax) {
            var plan = TransactionPlan()
            for group in 1...UInt32(2) {
                let location = ShardLocation(
                    shard: ShardID(2 * shard + group), epoch: Epoch(1), group: GroupID(group))
                plan.watch(
                    UnsafeRawBufferPointer(start: nil, count: 0),
                    at: ClusterMap.Route(table: TableID(3), location: location), .zero)
            }
            reporter.observe(plan, in: map) { "" }
        }
        reporter.observe(fixture.plan(["a d", "b d"]), in: map) {
            String(repeating: "€", count: 50)
        }
        let report = reporter.takeReport(now: now) ?? []
        #expect(report.count == LinkReporter.refusalsMax + 1)
        #expect(report.last?.client == String(repeating: "€", count: 42))
    }
}
