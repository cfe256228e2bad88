// Applies and answers the requests to the shards of quorum tables.

import BackupCore
import KVBase
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore
import StorageAPI

extension ReplicaStore {
    // MARK: From the log

    /// Applies a logged quorum operation to the open batch. `sequencer` is its sequencer in the log, whose time never
    /// falls.
    func apply(
        _ step: RangeStep, _ sequencer: Sequencer, _ waiter: Waiter?
    ) throws(DatabaseError) {
        guard let ranges else {
            throw DatabaseError(
                .malformed,
                "invalid log entry: a quorum table request is in the log of a leader-based group")
        }
        try ranges.beginChange()
        changes.stepSequencer = sequencer
        switch step.action {
        case .hold(let shard, let partitioning, let placement, let policy, let isFirst):
            do throws(DatabaseError) {
                try hold(
                    OwnedShard(shard: shard, partitioning: partitioning), placement, policy,
                    isFirst: isFirst, sequencer)
                end(waiter, nil, .zero)
            } catch {
                end(waiter, error, .zero)
            }
        case .request(let content):
            let response = try carryOut(content, step, ranges, sequencer)
            guard waiter != nil else { return }
            var writer = ByteWriter()
            QuorumReply(
                number: 0, epoch: ranges[step.shard]?.core.epoch ?? Epoch.none, content: response
            ).encode(into: &writer)
            end(waiter, nil, .zero, response: writer.bytes)
        }
    }

    private func hold(
        _ owned: OwnedShard, _ placement: QuorumPlacement, _ policy: QuorumPolicy, isFirst: Bool,
        _ sequencer: Sequencer
    ) throws(DatabaseError) {
        guard let ranges else { return }
        let known = ranges[owned.shard.id]
        // The command is a repetition, or outdated.
        if let known, placement.epoch <= known.core.epoch { return }
        var core = QuorumReplica(
            id: replica, epoch: placement.epoch, isFirst: isFirst && known == nil)
        if let known, known.isMember {
            core = known.core
            core.adopt(placement.epoch)
        }
        let held = HeldRange(
            shard: owned.shard, placement: placement, policy: policy, core: core)
        if held.isMember, known?.isMember != true {
            _ = try changes.contents.state.apply(.createShard(owned), sequencer: sequencer)
            changes.changedState = true
            if changes.recordsChanges { recordEvent(.createShard(owned), sequencer, nil) }
            // Clear the records from an earlier stay of the shard.
            if known != nil { clear(range(of: owned)) }
        } else if !held.isMember, known?.isMember == true {
            ranges.clear(owned.shard.id, isKept: true, in: &changes.batch)
            let before = changes.contents.state.shards[owned.shard.id]
            let effect = try changes.contents.state.apply(
                .dropShard(owned.shard), sequencer: sequencer)
            changes.changedState = true
            if changes.recordsChanges { recordEvent(.dropShard(owned.shard), sequencer, before) }
            if let removed = effect.garbage { changes.contents.garbage.append(range(of: removed)) }
        }
        ranges.set(held)
        guard changes.recordsChanges, held.isMember else { return }
        changes.events.append(
            RangeEvent(
                index: changes.contents.state.applied.index.next(), sequencer: sequencer,
                table: owned.shard.table, range: owned.shard.range, kind: .placed(held.ownership)))
    }

    private func carryOut(
        _ content: QuorumRequest.Content, _ step: RangeStep, _ ranges: RangeStore,
        _ sequencer: Sequencer
    ) throws(DatabaseError) -> QuorumReply.Content {
        guard var held = ranges[step.shard], held.isMember else { return .key(.notTaken) }
        switch content {
        case .key(let key, let request):
            return .key(try carryOut(request, of: key, held, step, ranges, sequencer))
        case .copies(let entries), .fill(let entries, _, _), .refill(let entries, _):
            for entry in entries {
                let copy = KeyRequest.store(entry.record, isNew: false)
                let reply = try carryOut(copy, of: entry.key, held, step, ranges, sequencer)
                guard reply == .stored else { return .key(reply) }
            }
            let response: QuorumReply.Content
            switch content {
            case .fill(_, let start, let end):
                response = held.core.didCopy(
                    from: start, to: end, of: held.shard.range, epoch: step.epoch)
            case .refill(_, let progress):
                response = held.core.didRestore(after: progress, epoch: step.epoch)
            default: return .key(.stored)
            }
            ranges.set(held)
            return response
        case .step(let round):
            let isEmpty = ranges.recordCount(of: step.shard) == 0
            let before = held.core
            let floors = held.core.apply(round, epoch: step.epoch, isEmpty: isEmpty)
            if held.core != before { ranges.set(held) }
            if held.core.agreed != before.agreed {
                ranges.didAgree(step.shard)
                if changes.recordsChanges {
                    changes.recordedFloors.append(held.floorChange(at: sequencer))
                }
            }
            return floors.map { .floors($0) } ?? .key(.notTaken)
        case .compare, .kept, .page:
            throw DatabaseError(
                .malformed, "invalid log entry: the log contains a read-only request")
        }
    }

    private func carryOut(
        _ request: KeyRequest, of key: Bytes, _ held: HeldRange, _ step: RangeStep,
        _ ranges: RangeStore, _ sequencer: Sequencer
    ) throws(DatabaseError) -> KeyReply {
        guard held.shard.range.contains(key) else { return .notTaken }
        let stored = StorageLayout.key(id, held.shard.table, key)
        let before = try record(stored, held.policy.conflicts)
        let (reply, after) = held.core.response(
            request, epoch: step.epoch, held: before, wallClock: sequencer.time)
        if after != before {
            put(after, at: stored)
            ranges.replace(key, in: step.shard, before, by: after, in: &changes.batch)
        }
        return reply
    }

    /// The key's record, including the changes of the open batch.
    private func record(
        _ key: Bytes, _ conflicts: Conflicts
    ) throws(DatabaseError) -> QuorumRecord? {
        try key.withRawBytes { (key) throws(DatabaseError) in
            try changes.withRecord(of: key, hash: stableHash(key), in: engine) { stored in
                Result { () throws(DatabaseError) -> QuorumRecord? in
                    guard let stored else { return nil }
                    return try QuorumRecord(stored, conflicts)
                }
            }.get()
        }
    }

    private func put(_ record: QuorumRecord?, at key: Bytes) {
        key.withUnsafeBytes { key in
            let hash = stableHash(key)
            guard let record else { return changes.remove(key, hash: hash, .zero) }
            record.withStored { sequencer, flags, value in
                changes.put(key, hash: hash, sequencer, value, flags: flags)
            }
        }
    }

    // MARK: Deletes that are over

    /// Purges up to `count` tombstones that no replica needs any more, from the first quorum shard that may have some.
    func forgetDeletes(count: Int) throws(DatabaseError) {
        guard let ranges, let shard = ranges.clearable.first else { return }
        guard let held = ranges[shard], held.isMember else { return ranges.didClear(shard) }
        let due = try ranges.deletes(in: shard, through: held.core.agreed, count: count)
        if due.count < count { ranges.didClear(shard) }
        guard !due.isEmpty else { return }
        begin()
        try ranges.beginChange()
        for (_, key) in due {
            let stored = StorageLayout.key(id, held.shard.table, key)
            guard let record = try record(stored, held.policy.conflicts),
                record.isOver(at: held.core.agreed)
            else { continue }
            put(nil, at: stored)
            ranges.replace(key, in: shard, record, by: nil, in: &changes.batch)
        }
        try commit()
    }

    /// Stores the checksum and record count of a key range that was split off for anti-entropy.
    func finishCount(_ shard: ShardID, _ range: KeyRange, _ part: KeyPart) throws(DatabaseError) {
        guard let ranges else { return }
        begin()
        try ranges.beginChange()
        ranges.didCount(shard, range, sum: part.sum, count: part.count)
        try commit()
    }

    // MARK: Answers that change nothing

    /// Returns the response to a read-only quorum request, from the applied state, which is durable. Returns nil for a
    /// comparison whose checksums are not stored and must be computed from the records.
    func respond(to request: QuorumRequest) throws(DatabaseError) -> QuorumReply.Content? {
        guard let held = ranges?[request.shard], held.isMember, held.core.epoch == request.epoch
        else { return .key(.notTaken) }
        switch request.content {
        case .key(let key, let asked):
            guard held.shard.range.contains(key) else { return .key(.notTaken) }
            let record = try read(key, of: held)
            return .key(
                held.core.response(asked, epoch: request.epoch, held: record, wallClock: 0).reply)
        case .step(let step):
            var core = held.core
            return core.apply(step, epoch: request.epoch, isEmpty: false).map { .floors($0) }
                ?? .key(.notTaken)
        case .compare(let compared):
            guard held.shard.range.contains(compared.range.start) else { return .key(.notTaken) }
            return ranges?.parts(of: compared, in: request.shard).map { .parts($0) }
        case .kept(let last):
            var range = held.shard.range
            if let last { range.start = last + [0] }
            let page = try self.page(
                PageRequest(
                    range: range, count: QuorumReply.hintsMax, bytes: Limits.pieceBytesMax,
                    withValues: false), of: held)
            return .kept(
                page.entries.map { HintedKey(key: $0.key, marks: $0.record.marks) }, end: page.end)
        case .page(let page): return .page(try self.page(page, of: held))
        case .copies, .fill, .refill: return .key(.notTaken)
        }
    }

    private func read(_ key: Bytes, of held: HeldRange) throws(DatabaseError) -> QuorumRecord? {
        try StorageLayout.key(id, held.shard.table, key).withRawBytes {
            (key) throws(DatabaseError) in
            try engine.get(key) { bytes in
                Result { () throws(DatabaseError) -> QuorumRecord? in
                    guard let bytes else { return nil }
                    return try Self.record(bytes, held.policy.conflicts)
                }
            }.get()
        }
    }

    static func record(
        _ bytes: UnsafeRawBufferPointer, _ conflicts: Conflicts
    ) throws(DatabaseError) -> QuorumRecord {
        guard let stored = StoredRecord(bytes) else {
            throw DatabaseError(.malformed, "a record is damaged")
        }
        return try QuorumRecord(stored, conflicts)
    }

    /// The most bytes of values that building one page may read on the event loop.
    private static let readMax = 8 << 20

    func page(
        _ request: PageRequest, of held: HeldRange
    ) throws(DatabaseError) -> RecordPage {
        var page = RecordPage(entries: [], end: nil, floor: held.core.agreed)
        guard held.shard.range.contains(request.range.start), !request.range.isEmpty else {
            return page
        }
        var range = request.range
        if let end = held.shard.range.end, range.end.map({ compareBytes(end, $0) < 0 }) ?? true {
            range.end = end
        }
        let countMax = max(1, min(request.count, QuorumReply.hintsMax))
        let bytesMax = min(request.bytes, Limits.pieceBytesMax)
        var bytes = 0
        // Values are read even if the request does not ask for them.
        var readBytes = 0
        var failure: DatabaseError?
        let stored = StorageLayout.range(id, held.shard.table, range)
        let stop = try engine.scan(stored, passing: ListMerge.deletedMax) { key, value in
            guard page.entries.count < countMax,
                page.entries.isEmpty || bytes < bytesMax && readBytes < Self.readMax
            else {
                page.end = page.entries.last?.key
                return false
            }
            do throws(DatabaseError) {
                var record = try Self.record(value, held.policy.conflicts)
                if !request.withValues { record.empty() }
                let routedKey = Bytes(key[StorageLayout.keyPrefixByteCount...])
                page.entries.append(RecordPage.Entry(key: routedKey, record: record))
                bytes += routedKey.count + (request.withValues ? value.count : 64)
                readBytes += value.count
                return true
            } catch {
                failure = error
                return false
            }
        }
        if let failure { throw failure }
        if let stop { page.end = Bytes(stop[StorageLayout.keyPrefixByteCount...]) }
        return page
    }
}
