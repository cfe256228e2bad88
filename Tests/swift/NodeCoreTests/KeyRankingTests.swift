// Which large values are kept, and how they are ranked.

import KVBase
import ShardCore
import Testing
import ValueCore

@testable import NodeCore

@Suite final class KeyRankingTests {
    private var ranking = KeyRanking()

    private func add(_ kind: ValueKind, bytes: Int, at key: Bytes, to values: inout LargeValues) {
        let body = [kind.rawValue << 2] + Bytes(repeating: 0, count: bytes)
        body.withUnsafeBytes { body in
            key.withUnsafeBytes { values.add(StoredRecord(.zero, body: body)!, at: $0) }
        }
    }

    /// Collections of these sizes in units of 100 kB, whose owners count from 1.
    private func collections(_ sizes: [Int]) -> LargeValues {
        var values = LargeValues(countMax: KeyRanking.valuesMax)
        for (owner, size) in zip(UInt64(1)..., sizes) {
            let page = ReservedKey.page(1, of: owner, slot: 0)
            add(.page, bytes: size * 100_000, at: page, to: &values)
        }
        return values
    }

    private static func named(_ value: LargeValue) -> KeyRanking.Lookup {
        guard case .pages(_, let owner) = value.source else { return .skipped }
        return .found(key: [UInt8(owner)], kind: .list, recordBytes: 7)
    }

    private func update(
        _ sizes: [Int], at seconds: UInt64,
        lookUp: (LargeValue) -> KeyRanking.Lookup = KeyRankingTests.named
    ) -> [KeyRanking.Line] {
        ranking.update(collections(sizes), now: .origin + .seconds(seconds), lookUp: lookUp)
    }

    @Test func aSegmentKeepsItsLargestRecordsInAnyOrder() {
        var values = LargeValues(countMax: 3)
        for number in 0..<100 {
            let key = [UInt8(number)] + Bytes(repeating: 1, count: 998)
            add(.string, bytes: 70_000 + number * 37 % 100, at: key, to: &values)
        }
        add(.page, bytes: 900_000, at: ReservedKey.script([1, 2, 3, 4, 5]), to: &values)
        #expect(values.largest.map(\.bytes) == [71_099, 71_098, 71_097])
        #expect(values.largest.allSatisfy { $0.key.count == 128 && $0.kind == .string })
    }

    @Test func aRestoredCopyInAnotherShardIsAnotherCollection() {
        var values = LargeValues()
        for shard in [1, 1, 2] as [UInt32] { values.append(collections([1]), of: ShardID(shard)) }
        #expect(values.largest.map(\.bytes) == [200_000, 100_000])
    }

    @Test func growthCoversTheLastOneToTwoMinutes() {
        let rates = [(0, 1), (10, 2), (60, 7), (110, 12), (120, 13), (180, 13), (240, 7)].map {
            update([$1], at: UInt64($0))[0].growth
        }
        #expect(rates == [nil, 10_000, 10_000, 10_000, 10_000, 0, -10_000])
        #expect(update([], at: 245).isEmpty)
        #expect(update([9], at: 250)[0].growth == nil, "a new leader must not see a jump")
    }

    @Test func aGrowingKeyIsReportedBesideManyLargerOnes() {
        let larger = Array(repeating: 3, count: 80)
        #expect(update(larger + [1], at: 0).count == KeyRanking.linesMax)
        let lines = update(larger + [2], at: 5)
        #expect(lines.count == KeyRanking.linesMax + 1)
        #expect(lines[0].value.key == [81] && lines[0].growth == 20_000)
        #expect(lines[0].value.bytes == 200_007 && lines[0].value.kind == .list)
    }

    @Test func theNameFollowsRenamesAndDeletions() {
        #expect(update([1], at: 0) { _ in .skipped }.isEmpty)
        _ = update([1], at: 5)
        let renamed = update([2], at: 10) { _ in .found(key: [9], kind: .set, recordBytes: 0) }
        #expect(renamed.map(\.value.key) == [[9]] && renamed[0].growth == 10_000)
        #expect(update([2], at: 15) { _ in .skipped }.map(\.value.key) == [[9]])
        #expect(update([2], at: 20) { _ in .unreferenced }.isEmpty)
        #expect(update([2], at: 25) { _ in .skipped }.isEmpty)
    }
}
