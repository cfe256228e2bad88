import ControllerCore
import KVBase
import ShardCore
import Testing

@testable import FleetCore

@Suite struct TrafficTests {
    @Test(arguments: 0..<4)
    func thereIsAKeyBetweenTwoOthers(seed: UInt64) {
        var draw = SeededRandom(seed: seed)
        func key() -> Bytes {
            (0..<draw.below(5)).map { _ in UInt8([0, 1, 0x30, 0x31, 0xFF][Int(draw.below(5))]) }
        }
        for _ in 0..<2_000 {
            let (one, other) = (key(), key())
            let (low, high) = compareBytes(one, other) < 0 ? (one, other) : (other, one)
            let middle = Keys.between(low, high)
            // Between a key and the same with a zero behind it there is none.
            #expect((middle == nil) == (low == high || high == low + [0]), "\(low) \(high)")
            guard let middle else { continue }
            #expect(compareBytes(low, middle) < 0 && compareBytes(middle, high) < 0)
        }
    }

    private func mark(_ key: String, _ below: UInt16) -> KeySpread.Mark {
        KeySpread.Mark(key: Bytes(key.utf8), below: below)
    }

    @Test func reportedCostsFollowSplitsMergesAndGrowth() {
        var lower = ShardDemand(table: TableID(1))
        lower.requests = Weight(20, KeySpread([mark("t", 750), mark("z", 990)]), middle: nil)
        lower.cost = LoadCost(leader: 400_000, follower: 8_000)
        let upper = lower.cut(at: Bytes("t".utf8))
        #expect(lower.cost == LoadCost(leader: 300_000, follower: 6_000))
        #expect(upper.cost == LoadCost(leader: 100_000, follower: 2_000))
        lower.join(upper, at: Bytes("t".utf8))
        let shard = Array(SampleCluster.fleet().controller.shards.elements)[0]
        let doubled = lower.load(of: shard, Growth(all: 2_000))
        #expect(doubled.cost == LoadCost(leader: 800_000, follower: 16_000))
    }

    @Test func aCutPartsRequestsAndRecordsAsTheyLie() {
        let spread = KeySpread([mark("d", 250), mark("m", 500), mark("t", 750), mark("z", 990)])
        var lower = ShardDemand(table: TableID(1))
        lower.requests = Weight(1_000, spread, middle: nil)
        lower.data = Weight(4_000, spread, middle: nil)
        lower.records = 40
        lower.hottest = Bytes("x".utf8)
        lower.hottestPercent = 15
        var upper = lower.cut(at: Bytes("t".utf8))
        #expect(lower.requests.amount == 750 && upper.requests.amount == 250)
        #expect(lower.data.amount == 3_000 && upper.records == 10)
        #expect(lower.hottestPercent == 0 && upper.hottestPercent == 60)
        #expect(lower.requests.spread.marks.map(\.below) == [333, 666])
        // A second cut needs a key that was never reported.
        let middle = upper.data.middle(in: KeyRange(start: Bytes("t".utf8), end: nil))
        #expect(middle.map { $0.starts(with: Bytes("w".utf8)) } == true)
        lower.join(upper, at: Bytes("t".utf8))
        #expect(lower.requests.amount == 1_000 && lower.data.amount == 4_000)
        #expect(lower.records == 40 && lower.hottest == Bytes("x".utf8))
        #expect(lower.hottestPercent == 15)
        upper = lower.cut(at: Bytes("t".utf8))
        #expect((240...260).contains(upper.requests.amount))
    }
}
