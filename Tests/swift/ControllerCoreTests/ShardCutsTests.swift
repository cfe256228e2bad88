// The cuts that the balancer is offered.

import BalanceCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore

@Suite struct ShardCutsTests {
    private func cuts(_ partitioning: Partitioning, name: String = "t", from start: Bytes = [])
        -> ShardCuts
    {
        ShardCuts(
            shard: Shard(
                id: ShardID(1), table: TableID(1), range: KeyRange(start: start, end: nil),
                group: GroupID(1), epoch: Epoch(1), state: .active),
            table: Table(
                id: TableID(1), name: name, partitioning: partitioning, engine: .lsm, replicas: 3,
                state: .active))
    }

    private func spread(_ marks: (String, UInt16)...) -> KeySpread {
        KeySpread(marks.map { KeySpread.Mark(key: Bytes($0.utf8), below: $1) })
    }

    private func load(hot: Bytes? = nil, _ spread: KeySpread = KeySpread()) -> ShardLoad {
        ShardLoad(
            shard: ShardID(1), epoch: Epoch(1), reads: 1_000, writes: 0, hottest: hot,
            hottestPercent: hot == nil ? 0 : 60, spread: spread)
    }

    @Test func aHotKeyLiesBetweenTwoCuts() {
        let profile = cuts(.range).profile(
            load(hot: Bytes("h".utf8), spread(("i", 700), ("z", 990))), nil)
        #expect(profile.cuts.map(\.key) == ["h", "h\0", "i", "z"].map { Bytes($0.utf8) })
        #expect(profile.cuts.map(\.loadBelow) == [100, 700, 700, 990])
        #expect(profile.hotKeyShare == 600 && !profile.isSequential)
    }

    @Test func noCutSeparatesKeysWithOneHashTag() {
        let found = cuts(.range, name: Table.keyspace).aroundHottestKey(
            load(hot: Bytes("{a}x".utf8)))
        #expect(found.map(\.key) == [Bytes("{a}".utf8), Bytes("{a~".utf8)])
    }

    @Test func aHashTableIsCutBetweenVirtualRanges() {
        let hot = load(hot: [0, 7, 42])
        let profile = cuts(.hash(virtualRanges: 8)).profile(hot, nil)
        #expect(profile.cuts.map(\.key) == [[0, 4], [0, 7]])
        #expect(profile.cuts.map(\.bytesBelow) == [500, 875])
        #expect(cuts(.hash(virtualRanges: 8), from: [0, 7]).profile(hot, nil).cuts.isEmpty)
    }

    @Test func bytesAreInterpolatedBetweenMarks() {
        let size = ShardReport(
            shard: ShardID(1), epoch: Epoch(1), bytes: 1_000, records: 10,
            spread: spread(("c", 300), ("y", 900)))
        let profile = cuts(.range).profile(
            load(spread(("a", 200), ("b", 400), ("c", 600), ("d", 800), ("z", 990))), size)
        #expect(profile.cuts.map(\.bytesBelow) == [100, 200, 300, 600, 1_000])
    }

    @Test func cutsBySizeNeedNoRequests() {
        let size = ShardReport(
            shard: ShardID(1), epoch: Epoch(1), bytes: 900, records: 9, middle: [5],
            spread: KeySpread([.init(key: [1], below: 0), .init(key: [3], below: 250)]))
        let found = cuts(.range, from: [1]).bySize(size, nil)
        #expect(found.map(\.key) == [[3], [5]] && found.map(\.bytesBelow) == [250, 500])
        let hashed = cuts(.hash(virtualRanges: 16), from: [0, 8]).bySize(size, nil)
        #expect(hashed.map(\.key) == (9...15 as ClosedRange<UInt8>).map { [0, $0] })
        #expect(hashed.map(\.bytesBelow) == (1...7).map { $0 * 125 })
    }
}
