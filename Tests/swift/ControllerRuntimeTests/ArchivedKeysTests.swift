// Collections that are read back from a backup of their records.

import BackupCore
import CollectionCore
import DataBackup
import KVBase
import ObjectStore
import RecordFiles
import ReplicationCore
import ShardCore
import TestKit
import Testing
import ValueCore

@testable import ControllerRuntime

@Suite struct ArchivedKeysTests {
    private static let recoveryPoint = Sequencer(time: 1_000, counter: 0, node: NodeID(1))
    private static let deadline: UInt64 = 1_800_000_000_000

    private let directory = TemporaryDirectory()
    private let store = MemoryRecordStore()

    /// Adds one collection of each type, and returns them as they are to be read.
    private func fill(_ suffix: String, count: Int) throws -> [KeyEntry] {
        func key(_ name: String) -> Bytes { Bytes((name + suffix).utf8) }
        let words = (1...count).map { Bytes("\($0)".utf8) }
        let (list, set) = (
            try StoredList(key("list"), in: store), try StoredSet(key("set"), in: store)
        )
        let ranks = try StoredSortedSet(key("zset"), in: store)
        var stream = try StoredStream(key("stream"), in: store)
        var hash = try #require(try PagedHash(converting: nil, key: key("hash"), in: store))
        for (index, word) in words.enumerated() {
            try list.insert(word[...], at: index)
            _ = try set.insert(word[...])
            _ = try ranks.update(word[...]) { _ in Score(integer: Int64(index)) }
            try stream.append([word[...], []], as: StreamID(7, UInt64(index)))
            _ = try word.withUnsafeBytes { try hash.apply(FieldUpdate($0, ValueUpdate(.set($0)))) }
        }
        stream.history.lastID = StreamID(9, 9)
        stream.history.greatestDeletedID = StreamID(8, 8)
        stream.history.entriesAdded = 1 << 40
        try list.save()
        try set.save()
        try ranks.save()
        try stream.save()
        try hash.save()
        var expiring = store.values[key("list")]
        expiring?.deadline = Timestamp(milliseconds: Self.deadline)
        store.setValue(expiring, of: key("list"))
        let items = words.enumerated().map {
            StreamItem(id: .init(7, UInt64($0)), fields: [.init(name: $1, value: [])])
        }
        let history = StreamHistory(
            lastID: .init(9, 9), greatestDeletedID: .init(8, 8), entriesAdded: 1 << 40)
        return [
            KeyEntry(key: key("list"), .list(words), expires: Self.deadline),
            KeyEntry(key: key("set"), .set(words)),
            KeyEntry(
                key: key("zset"),
                .sortedSet(words.enumerated().map { .init(member: $1, score: Double($0)) })),
            KeyEntry(key: key("stream"), .stream(items, history: history)),
            KeyEntry(key: key("hash"), .hash(words.map { .init(name: $0, value: $0) })),
        ]
    }

    private func backUp(_ partitioning: Partitioning, withPages: Bool = true) throws -> DataArchive
    {
        let table = Table(
            id: TableID(3), name: "_db1", partitioning: partitioning, engine: .lsm, replicas: 1,
            state: .active)
        var records = store.values
        for (page, content) in store.pages where withPages {
            let key = try #require(
                store.pages[PageID(owner: page.owner, number: PageID.keyPageNumber)])
            let slot = partitioning.usesSlots ? key.withUnsafeBytes { HashSlot.of($0) } : 0
            records[ReservedKey.page(page.number, of: page.owner, slot: slot)] = NewValue(
                kind: .page, content: content)
        }
        records[ReservedKey.script([1])] = NewValue(kind: .page, content: [1])
        let changes = try records.map { key, value in
            var body = ByteWriter()
            try value.withStored {
                body.write($0.flags)
                $0.write(into: &body)
            }
            return RecordChange(
                table: table.id, key: key.withUnsafeBytes { partitioning.routedKey($0) },
                sequencer: Self.recoveryPoint,
                record: body.take())
        }
        let start = Sequencer(time: 1, counter: 0, node: NodeID(1))
        let run = GroupRun(
            group: GroupID(1), before: LogPosition(index: LogIndex(0), term: .none),
            terms: [LogPosition(index: LogIndex(1), term: Term(1))], through: LogIndex(2),
            mark: Self.recoveryPoint,
            events: [
                RangeEvent(
                    index: LogIndex(1), sequencer: start, table: table.id, range: .all,
                    kind: .created(partitioning))
            ])
        let archive = DataArchive(DirectoryStore(path: directory.path), keys: .none, cluster: 9) {
            Self.deadline
        }
        let object = try archive.encodeChanges([(run, ChangeList(changes))])
        try archive.store.put(object.name, object.bytes)
        var known = try archive.load()
        known.tables = [TableEntry(table: table, since: start)]
        try archive.store(catalogue: known)
        return archive
    }

    private func read(_ pattern: String, from archive: DataArchive) throws -> [Bytes: KeyDigest] {
        let query = ArchivedKeys.Query(
            database: DatabaseID(1)!, pattern: GlobPattern(Bytes(pattern.utf8)),
            recoveryPoint: Self.recoveryPoint, clock: nil,
            cluster: 9, liveTables: [])
        var (keys, reader) = (ArchivedKeys(query, in: archive), KeyFileReader())
        while true {
            guard let page = try keys.advance(mayRead: { _ in true }) else { continue }
            reader.append(Bytes(page.lines.utf8))
            if page.isLast { break }
        }
        reader.finish()
        var (builder, digests) = (KeyDigest.Builder(), [Bytes: KeyDigest]())
        while let entry = try reader.next() { digests[entry.key] = builder.add(entry) }
        return digests
    }

    @Test(arguments: [Partitioning.range, .hash(virtualRanges: 2, by: .slot)])
    func collectionsAreReadWithTheirPages(partitioning: Partitioning) throws {
        let expected = try fill(":small", count: 2) + fill(":large", count: 1_100)
        let archive = try backUp(partitioning)
        let all = try read("*", from: archive)
        #expect(Set(all.keys) == Set(expected.map(\.key)))
        var builder = KeyDigest.Builder()
        for entry in expected {
            let digest = builder.add(entry)
            #expect(digest?.difference(from: all[entry.key]) == nil, "\(entry.content.type)")
        }
        #expect(try read("zset:large", from: archive).values.map(\.count) == [1_100])
    }

    @Test func aMissingPageIsAFinalError() throws {
        _ = try fill("", count: 500)
        let archive = try backUp(.range, withPages: false)
        #expect(
            #expect(throws: DatabaseError.self) { try read("list", from: archive) }?.code
                == .refused)
    }
}
