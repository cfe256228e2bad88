import BackupCore
import KVBase
import ReplicationCore
import ShardCore
import Testing

@Suite struct StoredFormTests {
    private func at(_ time: UInt64) -> Sequencer {
        Sequencer(time: time, counter: 2, node: NodeID(3))
    }

    /// One of everything that a catalogue may have.
    private var archive: Archive {
        let range = KeyRange(start: [1], end: [2, 3])
        let kinds: [RangeEvent.Kind] = [
            .created(.hash(virtualRanges: 64)), .fenced(to: GroupID(2), floor: at(5)),
            .activated(from: .none, floor: .zero), .dropped, .adopted, .flushed,
            .created(.hash(virtualRanges: 8, by: .slot)),
        ]
        let events = kinds.enumerated().map { index, kind in
            RangeEvent(
                index: LogIndex(UInt64(index) + 5), sequencer: at(9), table: TableID(4),
                range: index == 0 ? .all : range, kind: kind)
        }
        let run = GroupRun(
            group: GroupID(1), before: LogPosition(index: LogIndex(4), term: Term(1)),
            terms: [LogPosition(index: LogIndex(6), term: Term(2))], through: LogIndex(9),
            mark: at(9), isSpan: true, events: events)
        let part = ChangePart(
            name: "c", table: TableID(4), range: range, first: at(1), last: at(9), changes: 7,
            bytes: 80)
        let header = PageHeader(
            table: TableID(4), partitioning: .range, range: .all, group: GroupID(1),
            position: run.end, floor: at(9), records: 5, digest: 6)
        let table = Table(
            id: TableID(4), name: "t", partitioning: .range, engine: .btree, replicas: 3,
            state: .active)
        var archive = Archive()
        archive.pages = [StoredPage(name: "p", bytes: 90, header: header)]
        archive.sets = [
            ChangeSet(name: "c", level: 2, runs: [run], parts: [part], replaced: ["a", "b"])
        ]
        archive.tables = [
            TableEntry(table: table, since: at(1), until: at(8)),
            TableEntry(table: table, since: at(8)),
        ]
        archive.kept = [PinnedRecoveryPoint(recoveryPoint: at(7), note: "before the upgrade")]
        return archive
    }

    private func encoded(_ archive: Archive) -> Bytes {
        var writer = ByteWriter()
        archive.encode(into: &writer)
        return writer.take()
    }

    @Test func comesBackAsItWas() throws {
        let read = try ByteReader.decode(encoded(archive)) { (reader) throws(DatabaseError) in
            try Archive(from: &reader)
        }
        #expect(read == archive)
    }

    @Test func aPieceOfItIsRefused() {
        let bytes = encoded(archive)
        for count in bytes.indices {
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Bytes(bytes[..<count])) { (reader) throws(DatabaseError) in
                    try Archive(from: &reader)
                }
            }
        }
    }

    /// What was stored by the first version that had it: later ones have to read it.
    @Test func theFirstFormIsRead() throws {
        let range = KeyRange(start: [1], end: nil)
        let run = GroupRun(
            group: GroupID(1), before: LogPosition(), through: LogIndex(2), mark: at(3),
            events: [
                RangeEvent(
                    index: LogIndex(1), sequencer: at(1), table: TableID(4), range: range,
                    kind: .created(.range))
            ])
        let text =
            "0100000063" + "00" + "01000000" + "01000000" + hexZero(16) + "00000000"
            + "0200000000000000" + "0300000000000000" + "02000000" + "03000000" + "00" + "01000000"
            + "0100000000000000" + "0100000000000000" + "02000000" + "03000000" + "04000000"
            + "0100000001" + "00" + "01" + "0000" + "00000000" + "00000000"
        let set = try ByteReader.decode(HexText.decode(text)) { (reader) throws(DatabaseError) in
            try ChangeSet(from: &reader)
        }
        #expect(set == ChangeSet(name: "c", runs: [run], parts: []))
    }

    private func hexZero(_ bytes: Int) -> String { String(repeating: "00", count: bytes) }
}
