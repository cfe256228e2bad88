import KVBase
import ShardCore
import Testing

@Suite struct LoadCostTests {
    private func heartbeat(cost: LoadCost?, vitals: NodeVitals?) -> NodeHeartbeat {
        let load = LoadReport(
            groups: [GroupLoad(group: GroupID(1), reads: 7, writes: 3, cost: cost)],
            shards: [
                ShardLoad(
                    shard: ShardID(2), epoch: Epoch(1), reads: 5, writes: 1, cost: cost?.share(500))
            ],
            vitals: vitals)
        return NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: .none, loopDelay: .zero,
            disks: [], replicas: [], shards: [], load: load, silentFollowers: [])
    }

    private func encoded(_ heartbeat: NodeHeartbeat) -> Bytes {
        var writer = ByteWriter()
        heartbeat.encode(into: &writer)
        return writer.bytes
    }

    private func decoded(_ bytes: Bytes) throws -> NodeHeartbeat {
        try bytes.withUnsafeBytes {
            var reader = ByteReader($0)
            return try NodeHeartbeat(from: &reader)
        }
    }

    @Test func onlyWritesCostFollowersAnything() {
        #expect(LoadCost(reads: 9, writes: 0, bytesRead: 9_000, listed: 9).follower == 0)
        let cost = LoadCost(reads: 0, writes: 100, bytesWritten: 10_000)
        #expect(cost.follower > 0 && cost.leader > cost.follower)
    }

    @Test func arithmeticSaturates() {
        let most = LoadCost(
            reads: .max, writes: .max, bytesRead: .max, bytesWritten: .max, listed: .max)
        #expect(most == LoadCost(leader: .max, follower: .max))
        #expect(most + most == most && .zero - most == .zero && most.share(7, of: 3) == most)
    }

    @Test(
        arguments: [nil, LoadCost(leader: 900, follower: 40)],
        [nil, NodeVitals(cpu: 640, stalled: 12)])
    func costsAndVitalsAreAppendedToTheHeartbeat(cost: LoadCost?, vitals: NodeVitals?) throws {
        var sent = heartbeat(cost: cost, vitals: vitals)
        #expect(try decoded(encoded(sent)) == sent)
        #expect(encoded(sent).starts(with: encoded(heartbeat(cost: nil, vitals: nil))))
        sent.backup = BackupReport()
        #expect(try decoded(encoded(sent)) == sent)
    }

    @Test func timingsAndDeniedTimeAreAppended() throws {
        var sent = heartbeat(cost: nil, vitals: NodeVitals(cpu: 60))
        let before = encoded(sent)
        var timings = LoadTimings()
        (timings.groups, timings.shards, timings.heat) = ([7], [5, 2], [9])
        (timings.untimed, timings.weight) = (300, 100)
        sent.load?.timings = timings
        sent.load?.blockedGroups = [GroupID(1)]
        sent.load?.vitals?.quotaUse = 900
        sent.load?.vitals?.cpuLimit = 100
        #expect(try decoded(encoded(sent)) == sent)
        #expect(encoded(sent).starts(with: before))
        let released = encoded(sent)
        sent.load?.vitals?.waiting = 700
        sent.load?.vitals?.throttled = 950
        #expect(try decoded(encoded(sent)) == sent)
        #expect(encoded(sent).starts(with: released))
    }

    @Test func aClientsLoadIsTheSameAtRoutersOfAllReleasesApartFromTimedWork() {
        for time: UInt64 in [2_400, 57_252, 900_000] {
            #expect(Heat(writes: 1_000, bytes: 102_400, time: time).smallRequests == 1_100)
        }
        #expect(Heat(writes: 10, time: 20_550 + 60_000).smallRequests == 6_010)
    }

    @Test func thePriceIsNominalWithoutLoadAndHasBounds() {
        func price(_ cpuTime: UInt64, _ weight: UInt64) -> UInt64 {
            RequestPrice(cpuTime: cpuTime, weight: weight, over: .seconds(1)).permille
        }
        #expect(price(0, 0) == 1_000 && price(1_000_000, 10_000) < 1_200)
        #expect(price(995_000_000, 245_000_000) == 4_000)
        #expect(price(.max, 0) == 10_000 && price(0, .max) == 100)
    }

    @Test func aPriceConvertsOnlyCountedWork() {
        let cost = LoadCost(leader: 9_000, follower: 600)
        var report = LoadReport(
            groups: [GroupLoad(group: GroupID(1), reads: 0, writes: 40, cost: cost)],
            shards: [
                ShardLoad(shard: ShardID(1), epoch: Epoch(1), reads: 0, writes: 40, cost: cost)
            ],
            heat: [ShardHeat(shard: ShardID(1), heat: Heat(time: 9_000))])
        let price = RequestPrice(cpuTime: 995_000_000, weight: 245_000_000, over: .seconds(1))
        #expect(report.priced(at: price) == report)
        var timings = LoadTimings()
        (timings.groups, timings.shards, timings.heat) = ([8_000], [.max], [8_000])
        report.timings = timings
        let priced = report.priced(at: price)
        #expect(priced.groups[0].cost == LoadCost(leader: 12_000, follower: 2_400))
        #expect(priced.shards[0].cost == cost && priced.heat[0].heat.time == 12_000)
    }

    @Test func vitalsAreDecodedWithBounds() throws {
        let bytes = encoded(
            heartbeat(cost: nil, vitals: NodeVitals(window: Nanoseconds(.max), stalled: .max)))
        #expect(
            try decoded(bytes).load?.vitals == NodeVitals(window: .seconds(3_600), stalled: 1_000))
        #expect(throws: DatabaseError.self) { try decoded(Bytes(bytes.dropLast())) }
    }
}
