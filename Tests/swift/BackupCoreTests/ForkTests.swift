// A group loses its majority, and goes on with a replica that lacks entries which the backup has.

import KVBase
import ReplicationCore
import ShardCore
import SimulationKit
import Testing

@testable import BackupCore

/// Both logs, and a backup of them. Each entry but the first one of a term writes a key of its own, at a time of its own.
private struct QuorumRecoveryPlan {
    static let table = TableID(7)
    static let group = GroupID(1)
    /// When the group goes on.
    static let time: UInt64 = 1_000

    typealias Entry = (term: Term, time: UInt64?)

    /// By index, from 0 on.
    private(set) var former: [Entry] = [(Term(1), 1)]
    private(set) var later: [Entry]
    private(set) var archive = Archive()
    /// By the name of a page or a part, the times of the writes that it has.
    private var contents: [String: [UInt64]] = [:]
    private var random: SeededRandom

    static func at(_ time: UInt64) -> Sequencer { Sequencer(endOf: time) }

    init(seed: UInt64) {
        random = SeededRandom(seed: seed)
        for time in 2...(10 + random.below(20)) {
            let term = former[former.count - 1].term
            former.append(random.chance(1, in: 8) ? (term.next(), nil) : (term, time))
        }
        former.append((former[former.count - 1].term, 100))
        let common = Int(random.below(UInt64(former.count - 1)))
        // A deposed leader has entries of its own, which are applied with the first one of the revival.
        let tail = former[common].term < former[common + 1].term ? Int(random.below(5)) : 0
        later = former[...common] + Array(repeating: (former[common].term, nil), count: tail)
        later.append((Term(50), nil))
        later += (0...random.below(40)).map { (Term(50), Self.time + $0) }

        page(of: former, at: 0)
        page(of: former, at: Int(random.below(UInt64(former.count))))
        store(former, from: 0)
        // The replica that is left may store some of what is stored already.
        store(
            later, from: common - Int(random.below(UInt64(min(common, 3) + 1))),
            first: common + tail + 1)
        // Its mark is one of the former log.
        if random.chance(1, in: 2) { page(of: later, at: common + tail + 1) }
        if random.chance(1, in: 2) { fold() }
    }

    static func writes(_ log: some Sequence<Entry>) -> [UInt64] { log.compactMap(\.time) }

    mutating func page(of log: [Entry], at index: Int) {
        let writes = Self.writes(log[...index])
        let header = PageHeader(
            table: Self.table, partitioning: .range, range: .all, group: Self.group,
            position: LogPosition(index: LogIndex(UInt64(index)), term: log[index].term),
            floor: Self.at(writes.max() ?? 0), records: 0, digest: 0)
        let name = "p\(archive.pages.count)"
        contents[name] = writes
        archive.pages.append(StoredPage(name: name, bytes: 1, header: header))
    }

    /// `first`: the first run has this entry at least.
    private mutating func store(_ log: [Entry], from start: Int, first: Int = 0) {
        func position(_ index: Int) -> LogPosition {
            LogPosition(index: LogIndex(UInt64(index)), term: log[index].term)
        }
        var before = start
        while before < log.count - 1 {
            let through = min(max(first, before + 1 + Int(random.below(6))), log.count - 1)
            let indexes = (before + 1)...through
            let run = GroupRun(
                group: Self.group, before: position(before),
                terms: indexes.filter { log[$0].term != log[$0 - 1].term }.map(position),
                through: position(through).index,
                mark: Self.at(Self.writes(log[...through]).max() ?? 0))
            let name = "c\(archive.sets.count)"
            archive.sets.append(
                ChangeSet(name: name, runs: [run], parts: parts(name, Self.writes(log[indexes]))))
            before = through
        }
    }

    private mutating func parts(_ name: String, _ writes: [UInt64]) -> [ChangePart] {
        contents[name] = writes
        let changes = writes.map {
            RecordChange(table: Self.table, key: [], sequencer: Self.at($0), record: [0])
        }
        return changes.isEmpty ? [] : [ChangePart(name: name, of: changes, bytes: 1)]
    }

    private mutating func fold() {
        let writes = archive.sets.flatMap { contents[$0.name] ?? [] }
        let folded = parts("f", writes)
        archive.sets = [ChangeSet(name: "f", folding: archive.sets, parts: folded)]
    }

    /// The writes that a restore would give.
    func restored(at time: UInt64) throws(CoverageGap) -> [UInt64] {
        let plan = try Coverage(archive).plan(Self.table, at: Self.at(time))
        let piece = plan.pieces[0]
        let changed = plan.changes.flatMap { contents[$0.name] ?? [] }.filter {
            Self.at($0) > piece.floor && Self.at($0) <= piece.recoveryPoint
        }
        return Set((contents[piece.page?.name ?? ""] ?? []) + changed).sorted()
    }
}

@Suite struct ForkTests {
    @Test func eachMomentHasTheWritesOfItsOwnLog() throws {
        for seed in 1...500 as ClosedRange<UInt64> {
            var revival = QuorumRecoveryPlan(seed: seed)
            let later = QuorumRecoveryPlan.writes(revival.later)
            let now = later[later.count - 1]

            let gap = #expect(throws: CoverageGap.self, "seed \(seed)") {
                try revival.restored(at: now)
            }
            #expect(gap?.reason == .revived(QuorumRecoveryPlan.group), "seed \(seed)")
            let ends = Coverage(revival.archive).ends(of: QuorumRecoveryPlan.table, before: .zero)
            #expect(ends.map(\.isCut) == [true], "seed \(seed): new pages are asked for at once")

            let first = try #require(
                revival.later.firstIndex { $0.time == QuorumRecoveryPlan.time })
            revival.page(of: revival.later, at: first)
            let former = QuorumRecoveryPlan.writes(revival.former)
            for (log, times) in [
                (former, former), (later, later.filter { $0 >= QuorumRecoveryPlan.time }),
            ] {
                for time in times {
                    let restored = try? revival.restored(at: time)
                    try #require(restored == log.filter { $0 <= time }, "seed \(seed), at \(time)")
                }
            }
        }
    }
}
