// Tables without a leader in a backup: what replicas send each for itself gives back what clients were told, at any moment, from
// as many of them as a read asks.

import BackupCore
import DataBackup
import KVBase
import NodeCore
import ObjectStore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI
import TestKit
import Testing

@testable import NodeRuntime

/// One of three owners of a table with two virtual ranges, and what it sends.
private final class Owner {
    static let partitioning = Partitioning.hash(virtualRanges: 2)
    static let table = TableID(3)
    static let owners = [ReplicaID(1), ReplicaID(2), ReplicaID(3)]
    static let ranges = partitioning.virtualRanges
    static let epoch = Epoch(1)

    let store: ReplicaStore
    private let archive: DataArchive
    private var index: UInt64 = 0
    private var mark = Sequencer.zero
    private var waiting: [(run: GroupRun, changes: ChangeList)] = []

    init(_ replica: ReplicaID, _ archive: DataArchive) throws {
        self.archive = archive
        let engine = try RemappedEngine(FullEngine())
        let membership = Membership(voters: [Member(replica: replica, node: NodeID(1))])
        store = ReplicaStore(
            GroupID(1), replica,
            StoreContents(id: StoreID(1), state: GroupState(membership: membership)), in: engine,
            .lsm, changes: EngineChanges(), ranges: RangeStore(StoreID(1), in: engine))
        try store.create()
        for (number, range) in Self.ranges.enumerated() {
            let shard = Shard(
                id: ShardID(UInt32(number + 1)), table: Self.table, range: range,
                group: GroupID(1), epoch: Self.epoch, state: .active)
            let placement = QuorumPlacement(
                epoch: Self.epoch, owners: Self.owners, hintReplicas: [])
            try log(
                shard.id,
                .hold(shard, Self.partitioning, placement, QuorumPolicy(), isFirst: true), at: 1)
        }
    }

    /// Of a writer.
    static func at(_ time: UInt64) -> Sequencer {
        Sequencer(time: time * 1_000_000, counter: 0, node: NodeID(9))
    }

    /// Logs and applies one step, as a node does.
    func log(_ shard: ShardID, _ action: RangeStep.Action, at time: UInt64) throws {
        let before = store.state.applied
        let sequencer = Sequencer(
            time: time * 1_000_000, counter: UInt32(index), node: NodeID(store.replica.rawValue))
        store.begin()
        store.changes.recordsChanges = true
        try store.apply(RangeStep(shard: shard, epoch: Self.epoch, action), sequencer, nil)
        index += 1
        let position = LogPosition(index: LogIndex(index), term: Term(1))
        store.endEntry(at: position, last: sequencer)
        try store.commit()
        mark = sequencer
        let changes = store.changes
        let run = GroupRun(
            group: store.backedUpGroup, before: before,
            terms: before.term == Term(1) ? [] : [position], through: position.index, mark: mark,
            events: changes.events.map { $0.inStream(of: store.replica) })
        let start = changes.batch.retainOperations()
        let part = AppliedChanges.Part(
            run: run, start: start, noted: 0..<changes.recorded.count,
            floors: changes.recordedFloors)
        let applied = AppliedChanges(
            batches: changes.batch.removeRetained(), noted: changes.recorded, parts: [part],
            time: .origin)
        var list = ChangeList()
        applied.add(part, to: &list)
        waiting.append((run, list))
    }

    func store(_ key: Bytes, _ record: QuorumRecord, isNew: Bool, at time: UInt64) throws {
        try log(
            ShardID(UInt32(key[1]) + 1), .request(.key(key, .store(record, isNew: isNew))), at: time
        )
    }

    /// Sends what was applied since the last time.
    func send() throws {
        guard !waiting.isEmpty else { return }
        let object = try archive.encodeChanges(waiting)
        try archive.store.put(object.name, object.bytes)
        waiting = []
    }

    func forgetDeletes() throws {
        while store.ranges?.clearable.isEmpty == false { try store.forgetDeletes(count: 100) }
    }

    /// Copies both shards, in pages of a few records.
    func copy() throws {
        for owned in store.backedUpShards.elements {
            var rest: KeyRange? = owned.shard.range
            while let range = rest {
                let reading = try PageReading(
                    DuePage(group: store.backedUpGroup, owned: owned, range: range), from: store,
                    mark: mark, into: archive, at: 5, bytesMax: 600)
                reading: while true {
                    reading.readSlice(bytesMax: 200)
                    switch reading.progress {
                    case .underWay: continue
                    case .failed(let error), .unwritten(let error): throw error
                    case .done(let object, let page):
                        try archive.store.put(page.name, object)
                        let end = page.header.range.end
                        rest =
                            end == owned.shard.range.end
                            ? nil : KeyRange(start: end ?? [], end: owned.shard.range.end)
                        break reading
                    }
                }
            }
        }
    }
}

@Suite struct StreamTests {
    private let directory = TemporaryDirectory()

    private func restored(_ archive: DataArchive, at time: UInt64) throws -> [Bytes: Bytes] {
        let records = ArchivedRecords(
            cluster: 7, table: Owner.table, recoveryPoint: Sequencer(endOf: time * 1_000_000))
        var all: [Bytes: Bytes] = [:]
        for range in Owner.ranges {
            let next = try ArchiveListing(archive).openCopies(records, range, from: range.start)
            var last: Bytes?
            while true {
                var some: [RecordChange] = []
                try next(200) { some.append(RecordChange(copying: $0)) }
                if some.isEmpty { break }
                for record in some {
                    #expect(last.map { compareBytes($0, record.key) < 0 } ?? true)
                    last = record.key
                    all[record.key] = record.record
                }
            }
        }
        return all
    }

    /// Each write is on two owners when it is answered, and comes to the third late. Deletes are forgotten, pages are taken, and
    /// from some moment on one of the owners sends nothing.
    @Test(arguments: 1...12 as ClosedRange<UInt64>)
    func anyMomentIsAsClientsWereTold(seed: UInt64) throws {
        var random = SeededRandom(seed: seed)
        let archive = DataArchive(
            DirectoryStore(path: "\(directory.path)/\(seed)"), keys: .none, cluster: 7
        ) { 5 }
        let owners = try Owner.owners.map { (id) throws in try Owner(id, archive) }
        let lost = Int(random.below(3))
        var held: [Bytes: Bytes] = [:]
        var states: [[Bytes: Bytes]] = [held, held]
        /// What an owner has yet to get.
        var late: [(owner: Int, key: Bytes, record: QuorumRecord)] = []
        func deliver(at time: UInt64) throws {
            for one in late {
                try owners[one.owner].store(one.key, one.record, isNew: false, at: time)
            }
            late = []
        }
        for time in 2...400 as ClosedRange<UInt64> {
            // The empty key is one too.
            let number = random.below(40)
            let user = number == 0 ? [] : Bytes("key \(number)".utf8)
            let key = user.withUnsafeBytes { Owner.partitioning.routedKey($0) }
            let value = random.chance(2, in: 3) ? Bytes("value \(time)".utf8) : nil
            // Clocks of writers differ a little.
            let record = QuorumRecord(Owner.at(time + 3), value: value)
            let absent = Int(random.below(3))
            for index in owners.indices where index != absent {
                try owners[index].store(key, record, isNew: true, at: time)
            }
            late.append((absent, key, record))
            held[key] = value.map { [0] + $0 }
            states.append(held)
            if random.chance(1, in: 10) { try deliver(at: time) }
            if random.chance(1, in: 25) {
                for owner in owners {
                    for shard in [ShardID(1), ShardID(2)] {
                        try owner.log(shard, .request(.step(.seal(record.newest))), at: time)
                    }
                }
                try deliver(at: time)
                for owner in owners {
                    for shard in [ShardID(1), ShardID(2)] {
                        try owner.log(shard, .request(.step(.agree(record.newest))), at: time)
                    }
                    try owner.forgetDeletes()
                }
            }
            for index in owners.indices where index != lost || time < 200 {
                if random.chance(1, in: 8) { try owners[index].send() }
                if random.chance(1, in: 60) { try owners[index].copy() }
            }
        }
        for index in owners.indices where index != lost {
            // A mark: nothing of before comes any more.
            try owners[index].log(ShardID(1), .request(.step(.tell)), at: 401)
            try owners[index].send()
        }
        for _ in 0..<25 {
            let time = 2 + random.below(399)
            #expect(try restored(archive, at: time) == states[Int(time)], "at \(time)")
        }
        #expect(try restored(archive, at: 400) == held)
        #expect(try archive.verify { _, _ in }.findings.isEmpty)
        let coverage = Coverage(try archive.load())
        let table = Table(
            id: Owner.table, name: "t", partitioning: Owner.partitioning, engine: .lsm, replicas: 3,
            state: .active, quorum: QuorumPolicy())
        #expect(coverage.span(of: table)?.upperBound.time == 401_000_000)
        guard seed % 2 == 0 else {
            archive.foldAll()
            #expect(try archive.load().sets.contains { $0.level > 0 })
            #expect(try restored(archive, at: 300) == states[300])
            return
        }
        // Of one owner alone nothing is given.
        let alone = Owner.owners.indices.first { $0 != lost }!
        for name in try archive.store.list() {
            guard let run = try? archive.changeSet(name, in: archive.store).set.runs.first,
                run.group == owners[alone].store.backedUpGroup
            else { continue }
            try archive.store.delete(name)
        }
        #expect(throws: DatabaseError.self) { try restored(archive, at: 400) }
    }
}
