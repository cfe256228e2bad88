import KVBase

/// An update of a Redis key's record. It must not outlive the bytes that it was made from.
public struct RecordUpdate {
    public enum Action {
        /// Updates the key's whole value. An update that reads the value requires a string; other updates accept any
        /// kind but a table.
        case value(ValueUpdate)
        /// Updates fields of a hash, which is created with its first field and removed with its
        /// last. `ifAbsent` and `ifPresent` must hold for every field, or none changes.
        case fields([FieldUpdate], UpdateOptions = [])
        /// Reserves the key as the name of this table. Fails if the key has a value or names a newer table. With
        /// `into`, the key must instead hold an inline hash, whose fields become records of the shard `into`
        /// (`ReplicaStore.grow`). That shard must cover the whole table and be in the same group as the key.
        case claim(TableID, into: ShardID = .none)
        /// Frees the key if it is reserved for this table, and otherwise does nothing.
        case release(TableID)
        /// Stores a value copied from another key, for RENAME or COPY. `ifAbsent` and `ifPresent` test the target key.
        case replace(StoredValue, UpdateOptions = [])
        /// Removes the value if it has expired, or else the expired fields of an inline hash.
        case expire
    }

    public var action: Action
    /// The id of a table that is known to be dropped, or `.none`. If the key still names that table, the update treats
    /// the key as absent.
    public var droppedTable: TableID

    public init(_ action: Action, gone: TableID = .none) {
        self.action = action
        self.droppedTable = gone
    }

    /// Returns the effect and response of applying the update to `record`, which is nil if the key has none. The result
    /// is identical on every replica. A thrown error changes nothing: `.malformed` means that the local data is
    /// damaged, and any other error is the response to the client.
    public func apply(
        to record: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        switch action {
        case .value(let update): return try apply(update, to: try find(record, at: time), time)
        case .fields(let updates, let options):
            let hash = try find(record, at: time).map { (value) throws(DatabaseError) in
                try InlineHash(value)
            }
            return try (hash ?? InlineHash()).apply(updates, options, at: time)
        case .replace(let value, let options):
            var outcome = ValueOutcome(
                ValueResponse(existed: try find(record, at: time) != nil))
            outcome.response.isMet = options.allow(valueThere: outcome.response.existed)
            if outcome.response.isMet {
                outcome.effect = value.isExpired(at: time) ? .removed : .put(NewValue(value))
            }
            return outcome
        case .claim(let table, let shard):
            let holder = try record?.table()
            if holder == table { return ValueOutcome(ValueResponse(existed: true)) }
            // Table IDs increase, so a claim on the name of a newer table is a late command, unless `droppedTable` is
            // that newer table. Controllers send such claims after a swap.
            if let holder, holder > table, holder != droppedTable { throw .isTable(holder) }
            if holder == nil, let value = try find(record, at: time) {
                throw value.kind == .hash || value.kind == .pagedHash ? .isHash : .wrongKind
            }
            // A hash that was deleted meanwhile must not come back as an empty table.
            guard shard == .none else { throw .noHash }
            return .claimed(by: table)
        case .release(let table):
            var outcome = ValueOutcome(ValueResponse(existed: try record?.table() == table))
            if outcome.response.existed { outcome.effect = .removed }
            return outcome
        case .expire:
            var outcome = ValueOutcome(ValueResponse(existed: false))
            guard let record, try record.firstDeadline() < time else { return outcome }
            outcome.response.existed = true
            outcome.effect = .removed
            if !record.isExpired(at: time) {
                let hash = try InlineHash(record)
                outcome.effect = try hash.renewed(until: hash.deadline, at: time)
            }
            return outcome
        }
    }

    private func find(
        _ record: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> StoredValue? {
        try record?.found(at: time, gone: droppedTable)
    }

    private func apply(
        _ update: ValueUpdate, to present: StoredValue?, _ time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        guard let present, present.kind != .string else {
            return try update.apply(to: present, at: time, isField: false)
        }
        guard !update.readsValue else { throw .wrongKind }
        // The remaining kinds of change do not read the content.
        let whole = StoredValue(
            deadline: try present.ownDeadline(),
            content: UnsafeRawBufferPointer(start: nil, count: 0))
        var outcome = try update.apply(to: whole, at: time, isField: false)
        if case .keep = update.change, case .put(let value) = outcome.effect {
            outcome.effect = try present.renewed(until: value.deadline, at: time)
        }
        return outcome
    }
}
