// Restores of tables with very many shards, and of groups that are ahead of the clock.

import BackupCore
import ControllerCore
import KVBase
import ReplicationCore
import ShardCore
import SimulationKit
import Testing

@testable import RestoreCore

@Suite struct RestoreLimitTests {
    private static let second: UInt64 = 1_000_000_000

    private static func at(_ time: UInt64) -> Sequencer {
        Sequencer(time: time, counter: 0, node: NodeID(1))
    }

    private static func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: Term(1))
    }

    /// Table 7, whose `count` shards belong to the groups 1 and 2 in turn. Marks: the newest that each has stored.
    private static func archive(shards count: Int, marks: [UInt64]) -> Archive {
        var archive = Archive()
        func key(_ number: Int) -> Bytes {
            [UInt8(number >> 16), UInt8(number >> 8 & 255), UInt8(number & 255), 1]
        }
        for number in 0..<count {
            let range = KeyRange(
                start: number == 0 ? [] : key(number),
                end: number + 1 == count ? nil : key(number + 1))
            let header = PageHeader(
                table: TableID(7), partitioning: .range, range: range,
                group: GroupID(UInt32(number % 2 + 1)), position: position(10), floor: at(10),
                records: 5, digest: 1)
            archive.pages.append(StoredPage(name: "p\(number)", bytes: 100, header: header))
        }
        archive.sets = marks.enumerated().map { index, mark in
            let run = GroupRun(
                group: GroupID(UInt32(index + 1)), before: position(10), through: LogIndex(90),
                mark: at(mark))
            return ChangeSet(name: "c\(index)", runs: [run], parts: [])
        }
        let table = Table(
            id: TableID(7), name: "t", partitioning: .range, engine: .lsm, replicas: 3,
            state: .active)
        archive.tables = [TableEntry(table: table, since: .zero)]
        return archive
    }

    private static func inquiry(_ recoveryPoint: Sequencer?, clock: UInt64? = nil) -> RestoreInquiry
    {
        RestoreInquiry(
            table: "t", recoveryPoint: recoveryPoint, name: "old", cluster: 5, groups: 2,
            clock: clock)
    }

    /// A table begins with 4,096 shards at most, and this one would need more.
    @Test func manyShardsShareAMoment() throws {
        let archive = Self.archive(shards: 5_000, marks: [90 * Self.second, 89 * Self.second])
        let request = try Self.inquiry(nil).plan(in: archive)
        #expect(request.cuts.count < Limits.initialShardsMax)
        #expect(request.recoveryPoints.count == request.cuts.count + 1)
        #expect(request.recoveryPoints.allSatisfy { $0 == Self.at(89 * Self.second) })
    }

    /// Nobody is to lose more than that without a word.
    @Test func aGroupThatIsFarBehindIsNotSharedWith() throws {
        let archive = Self.archive(shards: 5_000, marks: [900 * Self.second, 89 * Self.second])
        #expect(try Self.inquiry(nil).plan(in: archive).cuts.count == 4_999)
    }

    /// Group 1 was at 50 s when a clock of 300 s came to it. It is 60 s now.
    private static var ahead: Archive {
        var archive = Self.archive(shards: 1, marks: [50 * second])
        let run = GroupRun(
            group: GroupID(1), before: position(90), through: LogIndex(95), mark: at(300 * second))
        let change = RecordChange(
            table: TableID(7), key: [5], sequencer: at(300 * second), record: [0, 1])
        archive.sets.append(
            ChangeSet(
                name: "late", runs: [run], parts: [ChangePart(name: "late", of: [change], bytes: 9)]
            ))
        return archive
    }

    @Test func aTimeThatWouldLeaveOutNewerWritesIsRefused() throws {
        let (recoveryPoint, clock) = (Self.at(58 * Self.second), 60 * Self.second)
        let error = #expect(throws: DatabaseError.self) {
            try Self.inquiry(recoveryPoint, clock: clock).plan(in: Self.ahead)
        }
        #expect(error?.code == .refused && error?.message.contains("ahead of the clock") == true)
        // Before that everything was dated right.
        _ = try Self.inquiry(Self.at(49 * Self.second), clock: clock).plan(in: Self.ahead)
        // A sequencer says what is meant, and the clock gets there.
        _ = try Self.inquiry(recoveryPoint).plan(in: Self.ahead)
        _ = try Self.inquiry(Self.at(300 * Self.second), clock: 301 * Self.second).plan(
            in: Self.ahead)
    }
}
