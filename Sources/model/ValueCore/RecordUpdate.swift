// What one operation does to the record of a name, whatever kind of value it has.

import KVBase

/// Valid as long as the bytes that it was made from.
public struct RecordUpdate {
    public enum Action {
        /// Of the value as a whole: what reads it wants a string, all else takes any kind but a table.
        case value(ValueUpdate)
        /// Of fields of a hash, which comes into being with its first field and goes with its last. `ifAbsent` and
        /// `ifPresent` must hold for each of them, else all stay as they are.
        case fields([FieldUpdate], UpdateOptions = [])
        /// The name becomes that of a table, unless it has a value or a newer table has it. `into`:
        /// only if it is that of an inline hash, whose fields go to this shard
        /// (`ReplicaStore.grow`). It has all keys of the table, and is in the same group.
        case claim(TableID, into: ShardID = .none)
        /// Does nothing unless the name is that of this table.
        case release(TableID)
        /// Puts what another name has. `ifAbsent`, `ifPresent`: whether there is a value.
        case replace(StoredValue, UpdateOptions = [])
        /// Removes what is over, be it the value or fields of a hash, and nothing else.
        case expire
    }

    public var action: Action
    /// A table that was dropped: names that it claims count as free.
    public var gone: TableID

    public init(_ action: Action, gone: TableID = .none) {
        self.action = action
        self.gone = gone
    }

    /// Without the present record it cannot be applied. Nor can any other to a name that may be a table's.
    public var needsPresent: Bool {
        switch action {
        case .value(let update): update.needsPresent
        case .replace(_, let options): !options.isEmpty
        case .fields, .claim, .release, .expire: true
        }
    }

    /// Decides alike on every replica. `record`: as of the operation before, nil for none. An error leaves it as it
    /// is. `.malformed` says that it is damaged, here and perhaps nowhere else; any other one is the answer.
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
                ValueAnswer(existed: try find(record, at: time) != nil))
            outcome.answer.isMet = options.allow(valueThere: outcome.answer.existed)
            if outcome.answer.isMet {
                outcome.effect = value.isOver(at: time) ? .removed : .put(NewValue(value))
            }
            return outcome
        case .claim(let table, let shard):
            let holder = try record?.table()
            if holder == table { return ValueOutcome(ValueAnswer(existed: true)) }
            // Table IDs increase, so this is a late command, unless it names the holder. Controllers do that from
            // format version 6, after a swap.
            if let holder, holder > table, holder != gone { throw .isTable(holder) }
            if holder == nil, let value = try find(record, at: time) {
                throw value.kind == .hash || value.kind == .pagedHash ? .isHash : .wrongKind
            }
            // One that was deleted meanwhile must not come back as an empty table.
            guard shard == .none else { throw .noHash }
            return .claimed(by: table)
        case .release(let table):
            var outcome = ValueOutcome(ValueAnswer(existed: try record?.table() == table))
            if outcome.answer.existed { outcome.effect = .removed }
            return outcome
        case .expire:
            var outcome = ValueOutcome(ValueAnswer(existed: false))
            guard let record, try record.firstDeadline() < time else { return outcome }
            outcome.answer.existed = true
            outcome.effect = .removed
            if !record.isOver(at: time) {
                let hash = try InlineHash(record)
                outcome.effect = try hash.renewed(until: hash.deadline, at: time)
            }
            return outcome
        }
    }

    private func find(
        _ record: StoredValue?, at time: Timestamp
    ) throws(DatabaseError) -> StoredValue? {
        try record?.found(at: time, gone: gone)
    }

    private func apply(
        _ update: ValueUpdate, to present: StoredValue?, _ time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        guard let present, present.kind != .string else {
            return try update.apply(to: present, at: time, isField: false)
        }
        guard !update.readsValue else { throw .wrongKind }
        // No change that remains looks at the content.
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
