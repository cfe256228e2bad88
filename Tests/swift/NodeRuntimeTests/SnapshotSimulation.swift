// A fill from three real stores that apply one log at their own pace, into a target that crashes.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI

@testable import NodeRuntime

final class CollectedRecords: SnapshotSink {
    typealias Record = (key: Bytes, value: Bytes?)

    private(set) var records: [Record] = []
    private(set) var byteCount = 0
    private let bytesMax: Int

    init(bytesMax: Int) { self.bytesMax = bytesMax }

    var isFull: Bool { byteCount >= bytesMax }
    func pass(bytes: Int) { byteCount += bytes }

    func append(key: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer?) {
        records.append((Bytes(key), value.map { Bytes($0) }))
        byteCount += key.count + (value?.count ?? 0)
    }
}

final class SnapshotSimulation {
    /// Mistakes that the simulation must catch.
    enum Canary: CaseIterable, Sendable {
        case progressBeforeData, noClearingAfterCrash, noProgressBeforeChanges, unjournaledSlice
    }

    enum Outcome { case equal, different, unsorted, endless }

    private enum Entry {
        case write(Bytes)
        case commands([LogCommand])
        /// A record that reaches the engine outside the batches.
        case slice(key: Bytes, in: KeyRange)
    }

    private(set) var crashes = 0
    private(set) var clearedRanges = 0
    private(set) var resumedRounds = 0

    private var random: SeededRandom
    private let canary: Canary?
    private var bounds = SnapshotPullReader.Bounds()
    private var now = Instant.origin
    /// Entry 1 creates the fixture's shard.
    private var log: [Entry] = [.commands([])]
    /// The first one is never behind.
    private let sources: [StoreFixture]
    private var keptViews: [StoreView?] = [nil, nil, nil]
    private var source = 0

    private var plan = SnapshotPlan<CollectedRecords.Record>(now: .origin)
    private var storedRecords: [Bytes: Bytes] = [:]
    private var storedProgress = SnapshotPullProgress()

    init(seed: UInt64, canary: Canary? = nil) throws {
        random = SeededRandom(seed: seed)
        self.canary = canary
        sources = [try StoreFixture(), try StoreFixture(.btree), try StoreFixture()]
        bounds.burstBytes = random.below(2_000)
        bounds.roundBytes = 200 + Int(random.below(2_000))
        if random.chance(1, in: 4) { bounds.rangeBytes = 40 }
    }

    func run() throws -> Outcome {
        for _ in 0..<60 { try appendEntry() }
        try startJournal(0)
        let floor = LogIndex(UInt64(log.count))
        let entriesMax = 1 + random.below(4)
        // Writes never stop. Faults do, and the fill must end then.
        for turn in 0..<2_000 {
            let hasFaults = turn < 120
            now = now + .milliseconds(random.below(300))
            for _ in 0..<random.below(entriesMax + 1) { try appendEntry() }
            try runSource(Int(random.below(3)), hasFaults)
            if hasFaults, random.chance(1, in: 3) { source = Int(random.below(3)) }
            if plan.wantsPull, random.chance(2, in: 3) { try pull(floor: floor) }
            if random.chance(1, in: 20) { plan.closeSlice() }
            let isCrashing = hasFaults && random.chance(1, in: 8)
            if let outcome = try performStep(isCrashing: isCrashing) { return outcome }
            if isCrashing { restartTarget() }
        }
        return .endless
    }

    // MARK: The group

    private func appendEntry() throws {
        log.append(drawEntry())
        try applyBatch(to: sources[0], through: log.count)
    }

    private func drawEntry() -> Entry {
        let table = TableID(1 + UInt32(random.below(3)))
        let name = "k\(random.below(12))"
        let (key, new) = (Bytes(name.utf8), ShardID(UInt32(log.count + 1)))
        let store = sources[0].store
        let shards = store.state.shards.elements.filter { $0.shard.table == table }
        guard let owned = shards.first(where: { $0.shard.range.contains(key) }) else {
            var shard = sources[0].shard
            (shard.id, shard.table) = (new, table)
            return .commands([.shard(.activate(shard, .range, from: GroupID(2), floor: .zero))])
        }
        let (id, epoch) = (owned.shard.id, owned.shard.epoch)
        switch random.below(100) {
        case 0: return .commands(shards.map { LogCommand.dropShard($0.shard) })
        case 1...2: return .commands([.shard(.split(id, epoch, at: key, into: new))])
        case 3...4:
            return .commands([
                .shard(.advance(id, epoch, from: [], to: nil)), .shard(.finish(id, epoch)),
            ])
        case 5...8:
            let stored = StorageLayout.key(store.id, table, key)
            return .slice(
                key: stored + Bytes("-\(new)".utf8),
                in: KeyRange(start: stored, end: stored + [255])
            )
        case let drawn:
            let value: Bytes = drawn < 35 ? [] : Bytes(repeating: 7, count: Int(random.below(30)))
            return .write(
                sources[0].bytes(
                    drawn < 35 ? .delete : .put, name, value, shard: id.rawValue, epoch: epoch))
        }
    }

    /// Ends early before a slice.
    private func applyBatch(to replica: StoreFixture, through last: Int) throws {
        let store = replica.store
        let first = Int(store.state.applied.index.rawValue) + 1
        store.begin()
        batch: for index in stride(from: first, through: min(last, log.count), by: 1) {
            let sequencer = replica.at(UInt64(index))
            switch log[index - 1] {
            case .write(let bytes): try replica.with(bytes) { try store.apply($0, sequencer, nil) }
            case .commands(let commands):
                for command in commands { store.apply(command, sequencer, nil) }
            case .slice(let key, let range):
                guard index == first else { break batch }
                var slice = EngineBatch()
                slice.put(key, Bytes(repeating: 0, count: StorageLayout.recordHeaderByteCount))
                try store.engine.apply(slice)
                if canary != .unjournaledSlice { store.changes.ingested.append(range) }
            }
            let position = LogPosition(
                index: LogIndex(UInt64(index)), term: Term(UInt64(1 + index / 50)))
            store.endEntry(at: position, last: sequencer)
        }
        try store.commit()
    }

    private func startJournal(_ number: Int) throws {
        let store = sources[number].store
        guard store.journal == nil else { return }
        store.journal = try ChangeJournal(starting: store.id, in: store.engine)
    }

    private func runSource(_ number: Int, _ hasFaults: Bool) throws {
        let store = sources[number].store
        let goal = log.count - Int(random.below(6))
        while case let applied = Int(store.state.applied.index.rawValue), applied < goal {
            try applyBatch(to: sources[number], through: applied + 1 + Int(random.below(8)))
        }
        switch random.below(20) {
        case 0...2: _ = try store.collectGarbage()
        case 3...5:
            guard let range = store.sweeps.first else { break }
            let keys = try Self.records(of: store, in: range).keys.sorted {
                compareBytes($0, $1) < 0
            }
            try store.forgetTombstones(keys, next: nil)
        case 6...8:
            try store.journal?.trim(before: min(storedProgress.position, store.state.applied.index))
        case 9 where hasFaults && number > 0:
            try store.journal?.deleteAll()
            store.journal = nil
        case 10...11 where hasFaults:
            store.journal = try sources[number].recovered()?.journal
            keptViews[number] = nil
        default: try startJournal(number)
        }
    }

    // MARK: The target

    private func pull(floor: LogIndex) throws {
        let query = try SnapshotQuery.decode(
            plan.query(for: ReplicaID(4), floor: floor, now: now).encoded())
        try startJournal(source)
        let view = try StoreView.answering(
            query, from: sources[source].store, kept: keptViews[source])
        keptViews[source] = query.progress.isSettling ? view : nil
        let sink = CollectedRecords(bytesMax: 1 + Int(random.below(150)))
        let response = try SnapshotResponse.decode(
            SnapshotPullReader(view, into: sink, bounds).respond(query).encoded())
        guard response.kind == .scan || response.kind == .changes else {
            source = (source + 1) % sources.count
            return
        }
        if query.progress.round != nil { resumedRounds += 1 }
        plan.receive(
            response, blocks: sink.records, byteCount: sink.byteCount,
            sliceBytes: Int(random.below(400)), now: now)
    }

    private func performStep(isCrashing: Bool) throws -> Outcome? {
        guard let step = plan.steps.first else { return nil }
        let next = plan.steps.dropFirst().first
        switch step {
        case .store(let progress):
            let isBeforeChanges =
                progress.position == storedProgress.position
                && progress.round == storedProgress.round
                && storedProgress.missing.subtracting(progress.missing).isEmpty
            if canary == .noProgressBeforeChanges, isBeforeChanges { break }
            storedProgress = progress
        case .ingest(let cleared, let records):
            guard zip(records, records.dropFirst()).allSatisfy({ compareBytes($0.key, $1.key) < 0 })
            else { return .unsorted }
            if canary == .progressBeforeData, case .store(let progress)? = next {
                storedProgress = progress
            }
            for range in cleared.ranges {
                storedRecords = storedRecords.filter { !range.contains($0.key) }
                clearedRanges += 1
            }
            // A crash leaves a prefix of a slice.
            let count = isCrashing ? Int(random.below(UInt64(records.count + 1))) : records.count
            for record in records.prefix(count) { storedRecords[record.key] = record.value }
        case .install(let state, let sweeps):
            guard !isCrashing else { return nil }
            guard random.chance(1, in: 4) else { return try compare(state, sweeps) }
            plan.reopen()
            return nil
        }
        plan.didFinishStep()
        return nil
    }

    private func restartTarget() {
        crashes += 1
        // Recovery clears a store that no progress names.
        if !storedProgress.hasBegun { storedRecords = [:] }
        plan = SnapshotPlan(resuming: storedProgress, now: now)
        if canary == .noClearingAfterCrash, !plan.steps.isEmpty { plan.didFinishStep() }
    }

    // MARK: The check

    /// With a replica that has applied the log up to the snapshot, once both have cleaned up.
    private func compare(_ state: GroupState, _ sweeps: KeyRangeSet) throws -> Outcome {
        let replica = try StoreFixture()
        while replica.store.state.applied.index < state.applied.index {
            try applyBatch(to: replica, through: Int(state.applied.index.rawValue))
        }
        func isTombstone(_ value: Bytes) -> Bool {
            value.withUnsafeBytes { StoredRecord($0)?.isTombstone == true }
        }
        let store = replica.store
        var (expected, found) = ([Bytes: Bytes](), storedRecords)
        for owned in store.state.shards.elements {
            let range = StorageLayout.range(store.id, owned.shard.table, owned.shard.range)
            for (key, value) in try Self.records(of: store, in: range)
            where owned.phase != .owned || !isTombstone(value) {
                expected[Bytes(key.dropFirst(StorageLayout.storeByteCount))] = value
            }
            guard owned.phase == .owned else { continue }
            for swept in sweeps.intersection(KeyRangeSet([range.withoutStore])).ranges {
                found = found.filter { !(swept.contains($0.key) && isTombstone($0.value)) }
            }
        }
        let hasSameState =
            Array(state.shards.elements) == Array(store.state.shards.elements)
            && state.applied == store.state.applied && state.floor == store.state.floor
        return found == expected && hasSameState ? .equal : .different
    }

    private static func records(of store: ReplicaStore, in range: KeyRange) throws -> [Bytes: Bytes]
    {
        var found: [Bytes: Bytes] = [:]
        try store.engine.scan(range) { key, value in
            found[Bytes(key)] = Bytes(value)
            return true
        }
        return found
    }
}
