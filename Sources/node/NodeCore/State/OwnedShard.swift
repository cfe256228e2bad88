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
    /// The shard is frozen, and the group `to` takes over with the next epoch. No record changes, and no sequencer is
    /// above `floor`. `isWhole` is false if it was still being copied from `to`, so that both groups have some records.
    case fenced(to: GroupID, floor: Sequencer, isWhole: Bool)
    /// The shard's records are still being copied to this group. All records below the routed key `cursor` have
    /// arrived; if it is nil, all have. New sequencers are above `floor`. Requests are served unless the source is a
    /// backup. The case is indirect to keep `OwnedShard` small, since each request copies it.
    indirect case importing(from: ShardSource, floor: Sequencer, cursor: Bytes?)
}

/// A shard as its group holds it: its key range and epoch, its partitioning, and the phase of the group's ownership.
public struct OwnedShard: Hashable, Sendable {
    public var shard: Shard
    public var partitioning: Partitioning
    public var phase: ShardPhase
    /// The lowest epoch that a request may name and still be served. It can be below the shard's epoch, because
    /// finishing a move raises that epoch but must not fail requests in flight.
    public var lowestEpoch: Epoch
    @usableFromInline var lock = Lock.none

    /// Whether a large commit has locked the shard. The case is indirect to keep `OwnedShard` small, since each request
    /// copies it.
    @usableFromInline enum Lock: Hashable, Sendable {
        case none
        indirect case commit(LargeCommit)
    }

    /// The byte that precedes the phase in the encoding of a locked shard.
    private static let lockedMark: UInt8 = 4

    public init(shard: Shard, partitioning: Partitioning, phase: ShardPhase = .owned) {
        self.shard = shard
        self.partitioning = partitioning
        self.phase = phase
        lowestEpoch = shard.epoch
    }

    /// The large commit that has locked the shard, if any.
    public var commit: LargeCommit? {
        get { if case .commit(let commit) = lock { commit } else { nil } }
        set { lock = newValue.map(Lock.commit) ?? .none }
    }

    /// Whether a large commit is under way, so that the records may be a mix of two states and must not be used.
    @inlinable
    public var isLocked: Bool { if case .none = lock { false } else { true } }

    /// The bytes of the shard's boundary keys in the group's state, including the key range of a restore.
    var boundsByteCount: Int {
        guard case .importing(.archive(let records), _, _) = phase else {
            return shard.range.byteCount
        }
        return shard.range.byteCount + records.keys.byteCount
    }

    /// Whether the shard is being copied here. A delete then leaves a tombstone, since the former owner may have the
    /// record.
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

    /// Returns whether this group's record of the key is authoritative, because the shard is owned or its import has
    /// passed the key. No other group need then be asked.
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
        if let commit {
            writer.write(Self.lockedMark)
            commit.encode(into: &writer)
        }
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
        var kind = try reader.readUInt8()
        if kind == Self.lockedMark {
            lock = .commit(try LargeCommit(from: &reader))
            kind = try reader.readUInt8()
        }
        switch kind {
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
        default:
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
    /// The sequencer that the record has after the operation: the new one if it is written, or the previous one if an
    /// update leaves it unchanged.
    public var sequencer: Sequencer
    /// The sequencer that the record had before the operation, or `.zero` if there was no record. It is filled in only
    /// if the operation depends on it, or `decide` was called with `asksPrevious`.
    public var previous = Sequencer.zero
    /// The error that made the operation take no effect, or nil if it succeeded.
    public var error: DatabaseError?
    /// The response of an update.
    public var response: Bytes = []

    init(_ sequencer: Sequencer) { self.sequencer = sequencer }
}

extension OwnedShard {
    /// Whether `version`, this group's version of the key, is the newest anywhere: the copy has passed the key, or it
    /// was written here after the move began.
    public func isNewest(
        _ version: RecordVersion?, _ routedKey: UnsafeRawBufferPointer
    ) -> Bool {
        if case .importing(_, let floor, _) = phase, let version, version.sequencer > floor {
            return true
        }
        return isFinal(routedKey)
    }

    /// Returns a retryable error if the shard is importing and `sequencer` is not above the import's floor, because the
    /// operation was then logged before this group took the shard. Otherwise returns nil.
    func objection(to sequencer: Sequencer) -> DatabaseError? {
        guard case .importing(_, let floor, _) = phase, sequencer <= floor else { return nil }
        return DatabaseError(
            .unavailable,
            "write not applied: it arrived before this group took ownership of shard "
                + "\(shard.id); retry")
    }

    /// Returns a retryable error if the former owner may have a newer record than this group's `version` of the key.
    /// Returns nil if it cannot, or if `flags` say that the former owner's record was logged before the operation.
    func objection(
        to version: RecordVersion?, _ routedKey: UnsafeRawBufferPointer, _ flags: OperationFlags
    ) -> DatabaseError? {
        guard !flags.contains(.previousImported), !isNewest(version, routedKey) else { return nil }
        return DatabaseError(
            .unavailable,
            "the shard is moving, and the record has not been copied to this group yet")
    }

    /// Decides the effect of a put or delete, identically on every replica. `time` is the group time, and `present`
    /// reads the key's current version; both are evaluated only if needed. `asksPrevious` fills in `previous` even if
    /// the effect does not depend on it.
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

    /// Decides whether to store a copied record. The higher sequencer wins, whichever group wrote it, and even if it
    /// has expired.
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
    /// Returns the error for a conditional operation whose expected sequencer differs from `previous`, and otherwise
    /// nil. `previous` is the record's current sequencer, or `.zero` if there is no record.
    func objection(to previous: Sequencer) -> DatabaseError? {
        guard flags.contains(.conditional), previous != expected else { return nil }
        return DatabaseError(
            .conditionFailed,
            previous == .zero ? "there is no record" : "the record has sequencer \(previous)")
    }
}
