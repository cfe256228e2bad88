// A shard as a group holds it: what it may be asked, and what an operation does to a record of it.

import KVBase
import ShardCore
import ValueCore

/// Where the records of a shard are copied from.
public enum ShardSource: Hashable, Sendable {
    /// The former owner, which is fenced.
    case group(GroupID)
    /// A backup of the data.
    case archive(ArchivedRecords)
}

/// The phase of a group's ownership of a shard.
public enum ShardPhase: Hashable, Sendable {
    /// Serves reads and writes.
    case owned
    /// Frozen: the group `to` takes over with the next epoch. No record changes from here on, and
    /// none of its sequencers is above `floor`. Not `isWhole`: it was being copied from `to` when it
    /// was fenced, so the shard's records are here and there.
    case fenced(to: GroupID, floor: Sequencer, isWhole: Bool)
    /// Records of `from` are still being copied. Those below the routed key `cursor` are all here, with nil
    /// simply all. Every sequencer issued here is above `floor`. Takes all writes, but for a shard from an
    /// archive, which serves no request yet. Indirect: each request copies its shard, and this would be most of that.
    indirect case importing(from: ShardSource, floor: Sequencer, cursor: Bytes?)
}

/// A shard, how its keys are routed, and its phase.
public struct OwnedShard: Hashable, Sendable {
    public var shard: Shard
    public var partitioning: Partitioning
    public var phase: ShardPhase
    /// Requests of every epoch from here to the shard's are served: finishing a move raises the
    /// epoch and changes nothing for requests under way.
    public var lowestEpoch: Epoch

    public init(shard: Shard, partitioning: Partitioning, phase: ShardPhase = .owned) {
        self.shard = shard
        self.partitioning = partitioning
        self.phase = phase
        lowestEpoch = shard.epoch
    }

    /// The bytes of the keys that the group's state names for it.
    var boundsByteCount: Int {
        guard case .importing(.archive(let records), _, _) = phase else {
            return shard.range.byteCount
        }
        return shard.range.byteCount + records.keys.byteCount
    }

    /// A delete leaves a tombstone: the former owner may still hold the record.
    @inlinable
    public var isImporting: Bool {
        if case .importing = phase { return true }
        return false
    }

    public var isFenced: Bool {
        if case .fenced = phase { true } else { false }
    }

    /// Whether this group has all of the shard's records.
    var isWhole: Bool {
        switch phase {
        case .owned: true
        case .fenced(_, _, let isWhole): isWhole
        case .importing: false
        }
    }

    /// Whether this group's record of the key is authoritative, so that no other group need be asked.
    public func isFinal(_ routedKey: UnsafeRawBufferPointer) -> Bool {
        switch phase {
        case .owned: true
        case .fenced: false
        case .importing(_, _, let cursor):
            cursor.map { $0.withUnsafeBytes { compareBytes(routedKey, $0) < 0 } } ?? true
        }
    }

    public func encode(into writer: inout ByteWriter) {
        shard.encode(into: &writer)
        partitioning.encode(into: &writer)
        writer.write(lowestEpoch)
        switch phase {
        case .owned: writer.write(UInt8(0))
        case .fenced(let group, let floor, let isWhole):
            writer.write(UInt8(1))
            writer.write(group)
            writer.write(floor)
            writer.write(isWhole)
        case .importing(.group(let group), let floor, let cursor):
            writer.write(UInt8(2))
            writer.write(group)
            writer.write(floor)
            writer.write(cursor)
        case .importing(.archive(let records), let floor, let cursor):
            writer.write(UInt8(3))
            records.encode(into: &writer)
            writer.write(floor)
            writer.write(cursor)
        }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        shard = try Shard(from: &reader)
        partitioning = try Partitioning(from: &reader)
        lowestEpoch = try reader.read()
        switch try reader.readUInt8() {
        case 0: phase = .owned
        case 1:
            phase = .fenced(
                to: try reader.read(), floor: try reader.readSequencer(),
                isWhole: try reader.readBool())
        case 2:
            phase = .importing(
                from: .group(try reader.read()), floor: try reader.readSequencer(),
                cursor: try reader.readOptionalBytes())
        case 3:
            phase = .importing(
                from: .archive(try ArchivedRecords(from: &reader)),
                floor: try reader.readSequencer(), cursor: try reader.readOptionalBytes())
        case let kind:
            throw DatabaseError(
                .malformed, "corrupt or unsupported data: unknown shard phase \(kind)")
        }
    }
}

/// The version of a key that a group holds.
public struct RecordVersion: Hashable, Sendable {
    public var sequencer: Sequencer
    public var isTombstone: Bool
    public var deadline: Timestamp

    public init(sequencer: Sequencer, isTombstone: Bool, deadline: Timestamp = .never) {
        self.sequencer = sequencer
        self.isTombstone = isTombstone
        self.deadline = deadline
    }

    /// The sequencer that operations see at `time`: `.zero` for a tombstone or an expired record.
    public func found(at time: Timestamp) -> Sequencer {
        isTombstone || time > deadline ? .zero : sequencer
    }
}

/// What applying an operation does to its record.
public struct WriteDecision: Sendable {
    public enum Effect: Hashable, Sendable {
        /// Stores the operation's own value.
        case put
        /// Stores a value that was computed from the previous record.
        case putNew(NewValue)
        case putTombstone
        case remove
        case none
    }

    public var effect = Effect.none
    /// The sequencer of the record that is put, or stays as it is.
    public var sequencer: Sequencer
    /// The sequencer of the record before, `.zero` for none. Known when the operation depends on it or `asksPrevious` was
    /// given.
    public var previous = Sequencer.zero
    /// Why the operation took no effect.
    public var error: DatabaseError?
    /// The response of an update.
    public var response: Bytes = []

    init(_ sequencer: Sequencer) { self.sequencer = sequencer }
}

extension OwnedShard {
    /// This group's version of a key is the newest there is: all of the former owner's are here, or
    /// this one was written since.
    public func isNewest(
        _ version: RecordVersion?, _ routedKey: UnsafeRawBufferPointer
    ) -> Bool {
        if case .importing(_, let floor, _) = phase, let version, version.sequencer > floor {
            return true
        }
        return isFinal(routedKey)
    }

    /// Returns why the shard refuses an operation that was logged with `sequencer`, or nil if it does not.
    func objection(to sequencer: Sequencer) -> DatabaseError? {
        guard case .importing(_, let floor, _) = phase, sequencer <= floor else { return nil }
        return DatabaseError(
            .unavailable,
            "write not applied: it arrived before this group took ownership of shard "
                + "\(shard.id); retry")
    }

    /// Returns why an operation cannot rely on this group's version of the key, or nil if it can.
    func objection(
        to version: RecordVersion?, _ routedKey: UnsafeRawBufferPointer, _ flags: OperationFlags
    ) -> DatabaseError? {
        guard !flags.contains(.previousImported), !isNewest(version, routedKey) else { return nil }
        return DatabaseError(
            .unavailable,
            "the shard is moving, and the record has not been copied to this group yet")
    }

    /// Decides a put or delete, alike on every replica. `time`: `GroupState.time`. `present` reads the
    /// key's version as of the operation before. Both are asked only when the answer matters. `asksPrevious`:
    /// this replica's answer tells it.
    ///
    /// Precondition: shard, epoch and range were checked with `GroupState.owned`.
    public func decide(
        _ operation: ClientOperation, sequencer: Sequencer, at time: @autoclosure () -> Timestamp,
        routedKey: UnsafeRawBufferPointer, asksPrevious: Bool,
        present: () throws(DatabaseError) -> RecordVersion?
    ) throws(DatabaseError) -> WriteDecision {
        var decision = WriteDecision(sequencer)
        let isConditional = operation.flags.contains(.conditional)
        let needsPrevious = isConditional || operation.flags.contains(.wantsPrevious)
        if let error = objection(to: sequencer) {
            decision.error = error
            return decision
        }
        if isConditional || asksPrevious || needsPrevious && isImporting {
            let version = try present()
            if needsPrevious, let error = objection(to: version, routedKey, operation.flags) {
                decision.error = error
                return decision
            }
            decision.previous = version?.found(at: time()) ?? .zero
        }
        if let error = operation.objection(to: decision.previous) {
            decision.error = error
            return decision
        }
        decision.effect =
            operation.code == .put ? .put : isImporting ? .putTombstone : .remove
        return decision
    }

    /// What becomes of a record that is copied here: the higher sequencer stays, whichever group wrote it and
    /// whether it is over or not.
    public func decide(
        _ record: ImportedRecord, present: () throws(DatabaseError) -> RecordVersion?
    ) throws(DatabaseError) -> WriteDecision {
        var decision = WriteDecision(record.sequencer)
        guard isImporting else {
            decision.error = DatabaseError(
                .fenced,
                "copied records rejected: shard \(shard.id) is not being moved to this group")
            return decision
        }
        if let version = try present(), version.sequencer >= record.sequencer { return decision }
        decision.effect = record.isTombstone ? .putTombstone : .put
        return decision
    }
}

extension ClientOperation {
    /// Returns why the operation's condition fails, or nil. `previous` is as in `WriteDecision`.
    func objection(to previous: Sequencer) -> DatabaseError? {
        guard flags.contains(.conditional), previous != expected else { return nil }
        return DatabaseError(
            .conditionFailed,
            previous == .zero ? "there is no record" : "the record has sequencer \(previous)")
    }
}
