import KVBase
import LSMEngine
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import StorageKit
import TestKit
import Testing

@testable import NodeRuntime

/// A snapshot from one store to another, by way of its bytes.
private final class Transfer {
    let reader: SnapshotReader
    let target: StoreFixture
    private let mayAdvance: Bool
    private var receiver: SnapshotReceiver?
    private(set) var pieces: [SnapshotPiece] = []
    private(set) var pacedBytes = 0

    init(
        from source: StoreFixture, mayAdvance: Bool = true,
        _ bounds: SnapshotReader.Bounds = .init(loggedBytesMax: 0)
    ) throws {
        reader = try SnapshotReader(source.store, bounds)
        target = try StoreFixture()
        self.mayAdvance = mayAdvance
    }

    /// False when that was the last chunk, and the snapshot is installed.
    func send(bytesMax: Int = 1_000, isLate: () -> Bool = { false }) throws -> Bool {
        try #require(pieces.count < 5_000, "the snapshot does not end")
        let (piece, paced) = try reader.read(bytesMax: bytesMax, isLate: isLate)
        var writer = ByteWriter()
        SnapshotChunk(
            group: GroupID(1), from: ReplicaID(1), to: ReplicaID(2), term: Term(1), snapshot: 7,
            sequence: UInt32(pieces.count), position: reader.contents.state.applied,
            floor: reader.contents.state.floor, piece: piece
        ).encode(into: &writer)
        let chunk = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try SnapshotChunk(from: &reader)
        }
        pieces.append(piece)
        pacedBytes += paced
        let receiver = try receiver ?? SnapshotReceiver(first: chunk, store: StoreID(9))
        self.receiver = receiver
        receiver.add(chunk)
        #expect(try receiver.write(into: target.store) != nil)
        reader.learn(mayAdvance: mayAdvance)
        if piece.isLast { try target.store.install(receiver.contents) }
        return !piece.isLast
    }
}

/// What replicas at the same place of the log have in common.
private struct Picture: Equatable {
    var state: Bytes
    var floor: Sequencer
    var records: [Bytes: Bytes] = [:]

    init(_ store: ReplicaStore) throws {
        var writer = ByteWriter()
        store.state.encode(into: &writer)
        (state, floor) = (writer.take(), store.state.floor)
        for owned in store.state.shards.elements {
            let range = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
            for (key, value) in try store.records(in: range)
            where owned.phase != .owned || !value.isTombstone {
                records[Bytes(key[4...])] = value
            }
        }
    }
}

extension Bytes {
    fileprivate var isTombstone: Bool { withUnsafeBytes { StoredRecord($0)!.isTombstone } }
}

extension ReplicaStore {
    fileprivate func records(in range: KeyRange) throws -> [(key: Bytes, value: Bytes)] {
        var found: [(Bytes, Bytes)] = []
        try engine.scan(range) { key, value in
            found.append((Bytes(key), Bytes(value)))
            return true
        }
        return found
    }

    fileprivate func sweepOne() throws {
        guard let range = sweeps.first else { return }
        try forgetTombstones(records(in: range).map(\.key), next: nil)
    }
}

/// Writes to four tables whose shards come, are split, and go.
private struct DrawnWork {
    let source: StoreFixture
    var random: SeededRandom
    var time: UInt64 = 1

    mutating func step() throws {
        time += 1
        let store = source.store
        let table = TableID(1 + UInt32(random.below(4)))
        let key = "k\(random.below(40))"
        let new = ShardID(UInt32(time))
        guard
            let owned = store.state.shards.elements.first(where: {
                $0.shard.table == table && $0.shard.range.contains(Bytes(key.utf8))
            })
        else {
            var shard = source.shard
            (shard.id, shard.table) = (new, table)
            return try command(.shard(.activate(shard, .range, from: GroupID(2), floor: .zero)))
        }
        let (id, epoch) = (owned.shard.id, owned.shard.epoch)
        switch random.below(100) {
        case 0:
            for other in store.state.shards.elements where other.shard.table == table {
                try command(.dropShard(other.shard))
            }
        case 1...2: try command(.shard(.split(id, epoch, at: Bytes(key.utf8), into: new)))
        case 3...5:
            try command(.shard(.advance(id, epoch, from: [], to: nil)))
            try command(.shard(.finish(id, epoch)))
        case 6...8: _ = try store.collectGarbage()
        case 9: try store.sweepOne()
        case 10: try store.engine.checkpoint()
        case let drawn:
            let value = drawn < 35 ? [] : Bytes(repeating: 7, count: Int(random.below(60)))
            try source.write(
                source.bytes(
                    drawn < 35 ? .delete : .put, key, value, shard: id.rawValue, epoch: epoch),
                at: time)
        }
    }

    private func command(_ command: LogCommand) throws {
        try source.apply { $0.apply(command, source.at(time), nil) }
    }
}

struct SnapshotTests {
    @Test func piecesAddUpToTheStoreAtOnePlaceOfTheLog() throws {
        var pieces: [SnapshotPiece] = []
        for seed: UInt64 in 0..<100 {
            let directory = TemporaryDirectory()
            defer { withExtendedLifetime(directory) {} }
            let source = try StoreFixture(
                seed % 2 == 0 ? .lsm : .btree,
                on: seed % 10 == 0 ? LSMEngine(path: directory.path + "/lsm") : MemoryEngine())
            var random = SeededRandom(seed: seed)
            var work = DrawnWork(source: source, random: random.fork())
            for _ in 0..<200 { try work.step() }
            let transfer = try Transfer(
                from: source, mayAdvance: !random.chance(1, in: 8),
                .init(
                    loggedBytesMax: Int(random.below(1_000)),
                    notedBytesMax: random.chance(1, in: 3) ? Int(random.below(5_000)) : .max))
            var statuses: [LogIndex: Picture] = [:]
            statuses[source.store.state.applied.index] = try Picture(source.store)
            repeat {
                for _ in 0..<random.below(20) { try work.step() }
                transfer.reader.didLog(bytes: Int(random.below(300)))
                statuses[source.store.state.applied.index] = try Picture(source.store)
            } while try transfer.send(
                bytesMax: 8 + Int(random.below(600)), isLate: { random.chance(1, in: 10) })
            pieces += transfer.pieces

            // It has all that it needs to get rid of the rest, after a restart too.
            let copy = try #require(try transfer.target.recovered(StoreID(9)))
            while !copy.garbage.isEmpty { _ = try copy.collectGarbage() }
            while !copy.sweeps.isEmpty { try copy.sweepOne() }
            let picture = try Picture(copy)
            #expect(picture == statuses[copy.state.applied.index], "seed \(seed)")
            let held = try copy.records(in: StorageLayout.records(copy.id))
            #expect(held.count == picture.records.count, "seed \(seed)")
        }
        #expect(pieces.count { !$0.deleted.isEmpty } > 10)
        #expect(pieces.count { !$0.cleared.isEmpty } > 10)
        #expect(pieces.count { !$0.sweeps.isEmpty } > 10)
        #expect(pieces.contains { !$0.garbage.isEmpty })
    }

    /// 1,000 records, each of 130 bytes with its storage key.
    private func filled() throws -> StoreFixture {
        let source = try StoreFixture()
        for number in 1_000..<2_000 { try put(number, into: source) }
        return source
    }

    private func put(_ number: Int, bytes: Int = 100, into source: StoreFixture) throws {
        try source.write(source.bytes(.put, "k\(number)", Bytes(repeating: 1, count: bytes)), at: 2)
    }

    @Test(arguments: [true, false])
    func whatIsLoggedGoesBesideThePace(isAppended: Bool) throws {
        let source = try filled()
        let transfer = try Transfer(from: source)
        var count = 0
        while try transfer.send() {
            for _ in 0..<4 {
                try put(isAppended ? 2_000 + count : 1_000 + count / 4, into: source)
                transfer.reader.didLog(bytes: 130)
                count += 1
            }
        }
        #expect(transfer.pacedBytes < 135_000)
        let (end, copied) = (source.store.state.applied, transfer.target.store.state.applied)
        #expect(count > 500 && end.index.rawValue - copied.index.rawValue <= 8)
    }

    @Test func changesGoInBursts() throws {
        let source = try filled()
        let transfer = try Transfer(from: source, .init(loggedBytesMax: 20 * 130))
        while try transfer.send() {
            try put(1_000, bytes: 1, into: source)
            transfer.reader.didLog(bytes: 130)
        }
        let bursts = transfer.pieces.count { $0.records.contains { $0.value.count < 100 } }
        #expect(transfer.pieces.count > 120 && (5...8).contains(bursts))
    }

    @Test func smallChangesOfALargeRecordTakeHalfAtMost() throws {
        let source = try filled()
        let transfer = try Transfer(from: source)
        while try transfer.send() {
            try put(1_000, bytes: 10_000, into: source)
            transfer.reader.didLog(bytes: 10)
        }
        #expect(transfer.pieces.reduce(0) { $0 + $1.byteCount } < 2 * 130_000 + 2 * 10_000)
    }

    @Test(arguments: [
        (false, SnapshotReader.Bounds(loggedBytesMax: 0)), (true, .init()),
        (true, .init(loggedBytesMax: 0, notedBytesMax: 10)),
    ])
    func itStaysAtItsFirstView(mayAdvance: Bool, bounds: SnapshotReader.Bounds) throws {
        let source = try filled()
        let first = source.store.state.applied
        let transfer = try Transfer(from: source, mayAdvance: mayAdvance, bounds)
        while try transfer.send() {
            try put(1_000, into: source)
            transfer.reader.didLog(bytes: 130)
        }
        #expect(transfer.target.store.state.applied == first)
        #expect(transfer.pieces.flatMap(\.records).count == 1_000)
    }

    @Test(arguments: [(1, true), (20, false)])
    func behindTheScanItAdvancesWhileChangesGetFewer(writes: Int, getFewer: Bool) throws {
        let source = try filled()
        let transfer = try Transfer(from: source, .init(scannedBytesMax: 0))
        while transfer.reader.progressBytes < 130_000 { try #require(try transfer.send()) }
        for number in 1_000..<2_000 { try put(number, into: source) }
        var count = 0
        while try transfer.send() {
            for _ in 0..<writes {
                try put(2_000 + count, into: source)
                count += 1
            }
        }
        let (end, copied) = (source.store.state.applied, transfer.target.store.state.applied)
        #expect(count > 100 && (end.index.rawValue - copied.index.rawValue <= 2) == getFewer)
    }

    @Test func aReaderThatIsGivenUpHearsNoMore() throws {
        let source = try filled()
        do {
            let transfer = try Transfer(from: source)
            #expect(source.store.readers.count == 1)
            #expect(try transfer.send())
        }
        #expect(source.store.readers.isEmpty)
    }
}
