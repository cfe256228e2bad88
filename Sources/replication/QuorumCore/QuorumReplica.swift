import KVBase

/// A request to a replica about one key.
public enum KeyRequest: Hashable, Sendable {
    /// Reads the record. Without values, the response has only its version vector.
    case ask(withValues: Bool)
    /// Merges a record into the replica's own. `isNew` marks a client's write, as opposed to a copy
    /// from an owner in this epoch or a hint.
    case store(QuorumRecord, isNew: Bool)
    /// With `CONFLICTS KEEP`: stores a value, or deletes, in place of the versions that `context`
    /// covers. It is the only request that is not idempotent.
    case put(Bytes?, context: [Sequencer])
    /// Tells a hint replica to delete its hint for the key, because all owners have it. The hint is deleted only if its
    /// version vector still equals `marks`.
    case forget(marks: [Sequencer])
}

/// A replica's response, sent only once all its earlier writes are on disk.
public enum KeyReply: Hashable, Sendable {
    /// The replica's state of the key. `isBare` means that the values were omitted. New writes need
    /// a sequencer above `sealed`.
    case holding(KeyState, sealed: Sequencer, isBare: Bool)
    /// The record, or a newer version, is on disk.
    case stored
    /// The whole record after the put, and the put's sequencer.
    case put(QuorumRecord, Sequencer)
    /// Nothing was done, but another replica or a retry may succeed. A sender that cannot reach the
    /// replica uses this response too.
    case notTaken
    /// The request was refused permanently or, with `overloaded`, because this replica's disk is
    /// full.
    case refused(DatabaseError)
}

/// The state of one replica of a virtual range. Its records are in the engine, and the caller
/// passes in the one concerned. Every change is on disk before any response is sent.
///
/// Invariants: `epoch`, `sealed` and `agreed` never fall; `agreed` is at most `sealed`.
public struct QuorumReplica: Hashable, Sendable {
    public let id: ReplicaID
    /// The epoch of the newest placement that the replica knows. The replica refuses requests with any other epoch.
    public private(set) var epoch: Epoch
    /// New writes at or below this sequencer are refused. Nil refuses all, until a `RangeRound`
    /// opens the replica for writes.
    public private(set) var sealed: Sequencer?
    /// The sequencer up to which the owners are known to agree: this replica has every write up to it that any owner
    /// holds, or a newer version.
    public private(set) var agreed: Sequencer = .zero
    /// The key below which this replica, as a new owner, has received all records in this epoch;
    /// nil once it has all.
    private var copyCursor: Bytes? = []
    /// The furthest restore progress received, in any epoch. Nil unless the shard came from a
    /// backup.
    public private(set) var restoreProgress: QuorumRestoreProgress?

    /// Creates a replica's state. If `isFirst`, it was created with the table, and so accepts writes at once.
    public init(id: ReplicaID, epoch: Epoch, isFirst: Bool) {
        self.id = id
        self.epoch = epoch
        sealed = isFirst ? .zero : nil
    }

    // MARK: The range

    public mutating func adopt(_ epoch: Epoch) {
        guard epoch > self.epoch else { return }
        self.epoch = epoch
        copyCursor = []
    }

    /// Records that this new owner has stored the copied records from `start` to `end` of the shard `range`. Returns
    /// the response, with the key at which the copy continues. That key does not advance if records before `start` are
    /// still missing.
    public mutating func didCopy(
        from start: Bytes, to end: Bytes?, of range: KeyRange, epoch: Epoch
    ) -> QuorumReply.Content {
        guard epoch == self.epoch else { return .key(.notTaken) }
        guard let stored = copyCursor else { return .cursor(nil) }
        let cursor = stored.isEmpty ? range.start : stored
        guard KeyRange(start: start, end: end).contains(cursor) else { return .cursor(cursor) }
        copyCursor = end
        return .cursor(end)
    }

    /// Records that restored records are stored, and returns the response with the furthest known
    /// progress.
    public mutating func didRestore(after progress: QuorumRestoreProgress, epoch: Epoch)
        -> QuorumReply.Content
    {
        guard epoch == self.epoch else { return .key(.notTaken) }
        if let restoreProgress, compareBytes(progress.cursor, restoreProgress.cursor) < 0 {
            return .refilled(restoreProgress)
        }
        restoreProgress = progress
        return .refilled(progress)
    }

    /// Applies a step of a `RangeRound`, and returns the replica's `sealed` and `agreed` sequencers. Returns nil if the
    /// epoch differs, the replica is not open for writes, or the step cannot complete yet. `isEmpty` says that the
    /// replica has no records.
    public mutating func apply(
        _ step: RangeRound.Step, epoch: Epoch, isEmpty: Bool
    ) -> Floors? {
        guard epoch == self.epoch else { return nil }
        switch step {
        case .tell, .compare: break
        case .open(let floor): sealed = max(sealed ?? floor, floor)
        case .seal(let floor): sealed = sealed.map { max($0, floor) }
        case .drain(let floor):
            sealed = sealed.map { max($0, floor) }
            guard isEmpty else { return nil }
        case .agree(let floor):
            guard let sealed, floor <= sealed else { return nil }
            agreed = max(agreed, floor)
        }
        return sealed.map { Floors(sealed: $0, agreed: agreed) }
    }

    // MARK: One key

    /// Evaluates a request about one key, and returns the response and the record that the caller must then store (nil
    /// for none). `held` is the key's current record, including writes that are not durable yet. `wallClock` is in
    /// nanoseconds since 1970.
    public func response(
        _ request: KeyRequest, epoch: Epoch, held: QuorumRecord?, wallClock: UInt64
    ) -> (reply: KeyReply, record: QuorumRecord?) {
        guard epoch == self.epoch else { return (.notTaken, held) }
        switch request {
        case .ask(let withValues):
            var holding = KeyState(record: held, floor: agreed)
            if !withValues { holding.record?.empty() }
            return (.holding(holding, sealed: sealed ?? .zero, isBare: !withValues), held)
        case .store(let record, let isNew):
            if isNew, held?.covers(record.newest) != true {
                guard let sealed, record.newest > sealed else { return (.notTaken, held) }
            }
            var holding = KeyState(record: held, floor: agreed)
            holding.merge(KeyState(record: record, floor: .zero))
            return (.stored, holding.record)
        case .put(let value, let context):
            return put(value, context, over: held, wallClock: wallClock)
        case .forget(let marks):
            return (.stored, held?.marks == marks ? nil : held)
        }
    }

    private func put(
        _ value: Bytes?, _ context: [Sequencer], over held: QuorumRecord?, wallClock: UInt64
    ) -> (KeyReply, QuorumRecord?) {
        guard let sealed else { return (.notTaken, held) }
        // This bound is far beyond any clock, and leaves room to issue higher sequencers.
        guard context.allSatisfy({ $0.time < 1 << 63 }) else {
            return (
                .refused(
                    DatabaseError(
                        .invalidRequest,
                        "invalid context (version token): use one returned by KV.GET")),
                held
            )
        }
        var clock = SequencerClock(node: NodeID(id.rawValue))
        for mark in (held?.marks ?? []) + context + [sealed] { clock.observe(mark) }
        let sequencer = clock.issue(1, wallClock: wallClock)
        let record = QuorumRecord(putting: value, sequencer, context: context, over: held)
        // Merging two sides of a partition may have exceeded the limit. The record then may not
        // grow.
        guard record.values.count <= max(QuorumRecord.valuesMax, held?.values.count ?? 0),
            record.values.count == 1
                || record.byteCount <= max(QuorumRecord.bytesMax, held?.byteCount ?? 0)
        else {
            return (
                .refused(
                    DatabaseError(
                        .tooLarge,
                        "the key has \(record.values.count - 1) conflicting values: read them, "
                            + "then write with the context of that read (the version token from KV.GET)"
                    )), held
            )
        }
        return (.put(record, sequencer), record)
    }
}

extension QuorumReplica {
    private static let openFlag: UInt8 = 1
    /// Set in the encoded flags if the copy cursor follows, which never happens below format
    /// version 6.
    private static let cursorFlag: UInt8 = 2
    /// Set in the encoded flags if the progress of a restore follows.
    private static let refillFlag: UInt8 = 4

    public func encode(into writer: inout ByteWriter) {
        writer.write(id)
        writer.write(epoch)
        let hasCursor = copyCursor != []
        var flags = sealed != nil ? Self.openFlag : 0
        if hasCursor { flags |= Self.cursorFlag }
        if restoreProgress != nil { flags |= Self.refillFlag }
        writer.write(flags)
        writer.write(sealed ?? .zero)
        writer.write(agreed)
        if hasCursor { writer.write(copyCursor) }
        restoreProgress?.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        id = try reader.read()
        epoch = try reader.read()
        let flags = try reader.readUInt8()
        guard flags <= Self.openFlag | Self.cursorFlag | Self.refillFlag else {
            throw DatabaseError(
                .malformed, "corrupt or unsupported replica state: unknown flags \(flags)")
        }
        let floor = try reader.readSequencer()
        sealed = flags & Self.openFlag != 0 ? floor : nil
        agreed = try reader.readSequencer()
        if flags & Self.cursorFlag != 0 { copyCursor = try reader.readOptionalBytes() }
        if flags & Self.refillFlag != 0 {
            restoreProgress = try QuorumRestoreProgress(from: &reader)
        }
        guard agreed <= floor else {
            throw DatabaseError(
                .malformed,
                "corrupt state of a quorum table replica: its anti-entropy watermarks are out of order"
            )
        }
    }
}
