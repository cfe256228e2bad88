import BackupCore
import DataBackup
import KVBase
import ObjectStore
import ReplicationCore
import ShardCore
import Synchronization
import Testing

/// Objects in memory.
final class MemoryStore: ObjectStore {
    let objects = Mutex<[String: Bytes]>([:])
    /// Deletes are refused.
    let isLocked = Mutex(false)
    let description = "memory"

    func put(
        _ name: String, _ bytes: Bytes, progress: (Int) -> Void
    ) throws(DatabaseError) {
        objects.withLock { $0[name] = bytes }
    }

    func get(_ name: String, progress: (Int) -> Void) throws(DatabaseError) -> Bytes {
        guard let bytes = objects.withLock({ $0[name] }) else {
            throw DatabaseError(.storageFailed, "no \(name)")
        }
        return bytes
    }

    func list() throws(DatabaseError) -> [String] { objects.withLock { $0.keys.sorted() } }

    func delete(_ name: String) throws(DatabaseError) {
        if isLocked.withLock({ $0 }) { throw DatabaseError(.refused, "locked") }
        objects.withLock { $0[name] = nil }
    }

    func names(_ kind: String) -> [String] {
        objects.withLock { $0.keys.filter { $0.contains("-\(kind)-") }.sorted() }
    }

    /// Turns one bit round in the middle of the object.
    func damage(_ name: String) {
        objects.withLock { objects in
            guard let count = objects[name]?.count else { return }
            objects[name]?[count / 3] ^= 4
        }
    }
}

extension DataArchive {
    /// Each object is of another millisecond.
    static let time = Atomic<UInt64>(1_800_000_000_000)

    convenience init(_ store: any ObjectStore, keys: ArchiveKeys, cluster: UInt64) {
        self.init(store, keys: keys, cluster: cluster) {
            Self.time.add(1, ordering: .relaxed).newValue
        }
    }
}

/// One group with one table, that writes and is backed up. An entry's sequencer has its index for time.
struct Bench {
    static let table = TableID(3)
    static let key = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"

    let store = MemoryStore()
    let archive: DataArchive
    var random: SeededRandom
    private(set) var index: UInt64 = 1
    private var stored: UInt64 = 0
    private var events: [RangeEvent]
    private var waiting = ChangeList()
    /// Every version of each key.
    private var history: [Bytes: [RecordChange]] = [:]

    init(seed: UInt64, keys: ArchiveKeys = .none) {
        archive = DataArchive(store, keys: keys, cluster: 9)
        random = SeededRandom(seed: seed)
        events = [
            RangeEvent(
                index: LogIndex(1), sequencer: Self.at(1), table: Self.table, range: .all,
                kind: .created(.range))
        ]
    }

    static func at(_ index: UInt64) -> Sequencer {
        Sequencer(time: index, counter: 0, node: NodeID(1))
    }

    private func position(_ index: UInt64) -> LogPosition {
        LogPosition(index: LogIndex(index), term: index == 0 ? .none : Term(1))
    }

    mutating func write(_ count: Int, keys: UInt64 = 300) {
        for _ in 0..<count {
            index += 1
            let key = Bytes("key-\(random.below(keys))".utf8)
            let isPut = random.chance(4, in: 5)
            let value = Bytes(
                repeating: UInt8(truncatingIfNeeded: index), count: Int(random.below(90)))
            let change = RecordChange(
                table: Self.table, key: key, sequencer: Self.at(index),
                record: isPut ? [0] + value : nil)
            waiting.append(contentsOf: ChangeList([change]))
            history[key, default: []].append(change)
        }
    }

    /// Stores an object with all changes since the last one.
    @discardableResult
    mutating func storeChanges() throws -> String {
        let run = GroupRun(
            group: GroupID(1), before: position(stored),
            terms: stored == 0 ? [position(1)] : [], through: LogIndex(index), mark: Self.at(index),
            events: events)
        let object = try archive.encodeChanges([(run, waiting)])
        try store.put(object.name, object.bytes)
        (waiting, events, stored) = (ChangeList(), [], index)
        return object.name
    }

    func records(at time: UInt64, in range: KeyRange = .all) -> [RecordChange] {
        history.values.compactMap { $0.last { $0.sequencer <= Self.at(time) } }
            .filter { $0.record != nil && range.contains($0.key) }
            .sorted { compareBytes($0.key, $1.key) < 0 }
    }

    @discardableResult
    func storePage(_ range: KeyRange = .all) throws -> StoredPage {
        let header = PageHeader(
            table: Self.table, partitioning: .range, range: range, group: GroupID(1),
            position: position(index), floor: Self.at(index), records: 0, digest: 0)
        var writer = PageWriter(header, for: archive, now: index)
        for record in records(at: index, in: range) {
            try record.key.withRawBytes { (key) throws(DatabaseError) in
                try (record.record ?? []).withRawBytes { (body) throws(DatabaseError) in
                    try writer.add(key, record.sequencer, body)
                }
            }
        }
        let (object, page) = try writer.finish(end: range.end)
        try store.put(page.name, object)
        return page
    }

    /// As a restore reads it, in pieces.
    func restored(
        _ known: Archive, at time: UInt64, in range: KeyRange = .all
    ) throws -> [RecordChange] {
        let plan = try Coverage(known).plan(Self.table, range, at: Self.at(time))
        var reader = StateReader(archive, plan)
        var records: [RecordChange] = []
        while true {
            let more = try reader.next(2_000)
            if more.isEmpty { return records }
            #expect(more.dropLast().reduce(0) { $0 + $1.byteCount } < 2_000)
            records += more
        }
    }
}
