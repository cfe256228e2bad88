// Which version of each record a restore across a gap takes.

import KVBase
import ShardCore
import SimulationKit
import Testing
import ValueCore

@testable import BackupCore

@Suite struct CollectionRollbackTests {
    private typealias State = [RecordChange]

    private func record(_ key: Bytes, _ kind: ValueKind, _ content: Bytes, at time: UInt64)
        -> RecordChange
    {
        RecordChange(
            table: TableID(1), key: key, sequencer: Sequencer(endOf: time),
            record: [kind.rawValue << 2] + content)
    }

    private func root(_ key: String, owner: UInt8, at time: UInt64) -> State {
        [record(Bytes(key.utf8), .list, [owner, 0, 0, 0, 0, 0, 0, 0, UInt8(time)], at: time)]
    }

    /// `key` nil: without the first page.
    private func pages(of owner: UInt64, naming key: String?, at time: UInt64) -> State {
        let first = key.map {
            record(ReservedKey.page(0, of: owner, slot: 0), .page, Bytes($0.utf8), at: 1)
        }
        return (first.map { [$0] } ?? [])
            + [record(ReservedKey.page(1, of: owner, slot: 0), .page, [UInt8(time)], at: time)]
    }

    private func list(_ key: String, owner: UInt8, at time: UInt64) -> State {
        root(key, owner: owner, at: time) + pages(of: UInt64(owner), naming: key, at: time)
    }

    private func expect(
        earlier: State, later: State, gaps: [KeyRange] = [.all], gives expected: State,
        reports: [String], sourceLocation: SourceLocation = #_sourceLocation
    ) {
        let keys = Set((earlier + later).map(\.key)).sorted { compareBytes($0, $1) < 0 }
        let versions = keys.map { key in
            RecordVersions(
                earlier: earlier.first { $0.key == key }, later: later.first { $0.key == key })
        }
        var rollback = CollectionRollback(.range, gaps: gaps)
        for pair in versions { rollback.examine(pair) }
        rollback.decide()
        #expect(
            versions.compactMap(rollback.select) == RecordChange.ordered(expected),
            sourceLocation: sourceLocation)
        let reported = rollback.incomplete.map {
            "\($0.state) \(String(decoding: $0.key, as: UTF8.self))"
        }
        #expect(reported == reports, sourceLocation: sourceLocation)
    }

    @Test func singleRecordsAndNewCollectionsKeepTheirLatestVersion() {
        let later = root("a", owner: 0, at: 9) + list("b", owner: 2, at: 9)
        expect(earlier: root("a", owner: 0, at: 1), later: later, gives: later, reports: [])
    }

    @Test func pagesFollowTheirRootEvenIfItSeemsUnchanged() {
        let earlier = list("a", owner: 1, at: 1)
        expect(
            earlier: earlier, later: root("a", owner: 1, at: 1) + pages(of: 1, naming: "a", at: 9),
            gives: earlier, reports: [])
    }

    @Test func aKeyThatGotPagesInTheGapReturnsToItsFormerValue() {
        let orphans = pages(of: 2, naming: nil, at: 9)
        for earlier in [root("a", owner: 0, at: 1), list("a", owner: 1, at: 1)] {
            expect(
                earlier: earlier, later: root("a", owner: 2, at: 9) + orphans,
                gives: earlier + orphans, reports: ["outdated a"])
        }
    }

    @Test func aRenameInTheGapLeavesOneKey() {
        let earlier = list("a", owner: 1, at: 1)
        let renamed = root("b", owner: 1, at: 9) + pages(of: 1, naming: "a", at: 9)
        let later = root("a", owner: 1, at: 1) + renamed
        expect(earlier: earlier, later: later, gives: earlier, reports: ["missing b"])
        // If the gap covers only the former key, the collection is whole under its new one.
        let gap = KeyRange(start: [], end: Bytes("b".utf8))
        let whole = list("b", owner: 1, at: 9)
        expect(
            earlier: earlier, later: root("a", owner: 1, at: 1) + whole, gaps: [gap], gives: whole,
            reports: [])
    }

    @Test func aGapInOtherKeysChangesNothing() {
        let later = list("a", owner: 1, at: 9)
        expect(
            earlier: list("a", owner: 1, at: 1), later: later,
            gaps: [KeyRange(start: Bytes("x".utf8), end: Bytes("y".utf8))], gives: later,
            reports: [])
    }
}
