// What an operator is told before a table is restored.

import BackupCore
import ControllerCore
import KVBase
import ReplicationCore
import ShardCore
import TestKit
import Testing

@testable import RestoreCore

@Suite struct RestoreInquiryTests {
    private static func at(_ time: UInt64) -> Sequencer {
        Sequencer(time: time, counter: 0, node: NodeID(1))
    }

    private static func run(_ group: UInt32, through index: UInt64) -> ChangeSet {
        let run = GroupRun(
            group: GroupID(group), before: LogPosition(index: LogIndex(10), term: Term(1)),
            through: LogIndex(index), mark: at(index))
        return ChangeSet(name: "c\(group)", runs: [run], parts: [])
    }

    /// Table 7, `t`, whose keys from `m` on are in another group, which stored less.
    private static var archive: Archive {
        var archive = Archive()
        for (group, range) in [
            (UInt32(1), KeyRange(start: [], end: Bytes("m".utf8))),
            (UInt32(2), KeyRange(start: Bytes("m".utf8), end: nil)),
        ] {
            let header = PageHeader(
                table: TableID(7), partitioning: .range, range: range, group: GroupID(group),
                position: LogPosition(index: LogIndex(10), term: Term(1)), floor: at(10),
                records: 5, digest: 1)
            archive.pages.append(StoredPage(name: "p\(group)", bytes: 100, header: header))
        }
        archive.sets = [run(1, through: 90), run(2, through: 50)]
        let table = Table(
            id: TableID(7), name: "t", partitioning: .range, engine: .btree, replicas: 3,
            state: .active)
        archive.tables = [TableEntry(table: table, since: .zero)]
        return archive
    }

    private static func inquiry(
        _ recoveryPoint: Sequencer?, of table: String = "t", keys: KeyRange = .all
    ) -> RestoreInquiry {
        RestoreInquiry(
            table: table, recoveryPoint: recoveryPoint, name: "old", keys: keys, cluster: 5,
            groups: 2)
    }

    @Test func oneMomentOfAllKeys() throws {
        let request = try Self.inquiry(Self.at(40)).plan(in: Self.archive)
        #expect(request.source.id == TableID(7) && request.source.engine == .btree)
        #expect(request.records.recoveryPoint == Self.at(40) && request.recoveryPoints.isEmpty)
        #expect(request.bytes == 200)
    }

    /// What was not stored of one group costs the others nothing.
    @Test func theNewestThatEachGroupHas() throws {
        let request = try Self.inquiry(nil).plan(in: Self.archive)
        #expect(request.cuts == [Bytes("m".utf8)])
        #expect(request.recoveryPoints == [Self.at(90), Self.at(50)])
        let all = RestoreInquiry.all(
            from: RestoreSource(cluster: 5), RestoreAssessment(Self.archive, at: nil), at: nil,
            groups: 2)
        #expect(all.problems.isEmpty && all.requests.map(\.name) == ["t"])
        #expect(all.requests.first?.keepsID == true)
    }

    @Test func requestsNameTheMembersOfTheirSet() throws {
        var archive = Self.archive
        archive.tables[0].table.colocation = Colocation(set: 1)
        for (id, name, set) in [(8, "u", 1), (9, "v", 2)] as [(UInt32, String, UInt32)] {
            var (entry, page) = (archive.tables[0], archive.pages[0])
            (entry.table.id, entry.table.name) = (TableID(id), name)
            entry.table.colocation = Colocation(set: set)
            (page.name, page.header.table, page.header.range) = (name, TableID(id), .all)
            archive.tables.append(entry)
            archive.pages.append(page)
        }
        #expect(try Self.inquiry(Self.at(40)).plan(in: archive).setMembers == ["t", "u"])
        let requests = RestoreInquiry.all(
            from: RestoreSource(cluster: 5), RestoreAssessment(archive, at: nil), at: nil, groups: 2
        ).requests
        #expect(requests.map(\.setMembers) == [["t", "u"], ["t", "u"], ["v"]])
        #expect(requests.map(\.setBytes) == [300, 300, 100])
        #expect(requests.map(\.wasSpread) == [true, true, false])
    }

    @Test func aLargeKeyspaceIsCutOnlyBetweenItsFormerGroups() throws {
        var archive = Self.archive
        for index in archive.pages.indices { archive.pages[index].bytes = 1 << 30 }
        var keyspace = Self.inquiry(Self.at(40))
        keyspace.name = Table.keyspace
        #expect(try keyspace.plan(in: archive).cuts.count == 1)
        archive.pages[1].header.group = GroupID(1)
        #expect(try keyspace.plan(in: archive).cuts.isEmpty)
        #expect(try Self.inquiry(Self.at(40)).plan(in: archive).cuts.count == 1)
    }

    /// Shards outside of them have no record, so the bounds are cuts.
    @Test func someKeysOnly() throws {
        let keys = KeyRange(start: Bytes("c".utf8), end: Bytes("f".utf8))
        let request = try Self.inquiry(Self.at(80), keys: keys).plan(in: Self.archive)
        #expect(request.cuts == [Bytes("c".utf8), Bytes("f".utf8)])
        #expect(request.records.keys == keys && request.bytes == 100)
    }

    /// The backup leads into the eighth millisecond, but not to its end.
    @Test(arguments: [7_000_000, 7_400_000, 7_999_999] as [UInt64])
    func theTimeThatARefusalNamesCanBeHad(end: UInt64) throws {
        var archive = Self.archive
        archive.sets = [Self.run(1, through: end), Self.run(2, through: end)]
        let refusal = #expect(throws: DatabaseError.self) {
            try Self.inquiry(Sequencer(endOf: 7_999_999)).plan(in: archive)
        }
        let named = Sequencer(endOf: 6_999_999)
        #expect(refusal?.message.hasSuffix("it can be restored at \(named.utc)") == true)
        #expect(try Self.inquiry(named).plan(in: archive).records.recoveryPoint == named)
    }

    @Test func refusalsSayWhatIsMissing() {
        let late = #expect(throws: DatabaseError.self) {
            try Self.inquiry(Self.at(80)).plan(in: Self.archive)
        }
        #expect(late?.code == .unavailable, "the next object may bring it")
        #expect(
            late?.message.contains("group 2") == true && late?.message.contains("from m") == true)
        let early = #expect(throws: DatabaseError.self) {
            try Self.inquiry(Self.at(3)).plan(in: Self.archive)
        }
        #expect(early?.code == .refused)
        #expect(Golden.mismatch(early?.message, "before the first recovery point") == nil)
        let unknown = #expect(throws: DatabaseError.self) {
            try Self.inquiry(Self.at(40), of: "u").plan(in: Self.archive)
        }
        #expect(unknown?.code == .tableNotFound)
    }
}
