// What a leader has to know of an update before it logs it.

import KVBase
import ShardCore
import ValueCore

public struct WriteDemand: Hashable, Sendable {
    /// Whether the write may increase the stored bytes.
    public var needsSpace = false
    /// The approximate size of the record if the write replaces it.
    public var written = 0
    /// How many bytes the write may add to an existing record.
    public var growth = 0
    /// Whether the response includes previous values.
    public var answersValue = false
    /// The number of single values that the write changes.
    public var updateCount = 1

    public init() {}

    fileprivate mutating func add(_ update: ValueUpdate) {
        if case .remove = update.change {} else { needsSpace = true }
        if update.options.contains(.returnsValue) { answersValue = true }
    }

    /// Adds an update of `byteCount` bytes to a value that is a whole record.
    fileprivate mutating func add(_ update: ValueUpdate, _ byteCount: Int) {
        add(update)
        if case .append = update.change {
            growth = byteCount
        } else {
            written = byteCount + update.gap
        }
    }
}

extension ValueUpdate {
    /// The padding that the update may insert before its own bytes.
    fileprivate var gap: Int {
        if case .overwrite(let offset, _) = change { Int(offset) } else { 0 }
    }
}

extension WriteDecision {
    /// Returns how many more bytes `operation` stores than it carries, if it appends to a string or overwrites part of
    /// one. Returns 0 for other operations, and for an excess of up to `Limits.smallHashBytes`, which an ordinary write
    /// to an inline hash rewrites too (see `ProgramCharges`).
    public func rewrittenBytes(by operation: ClientOperation) -> Int {
        guard case .putNew(let value) = effect, value.kind == .string,
            value.content.count > operation.value.count + Limits.smallHashBytes
        else { return 0 }
        var update: ValueUpdate?
        if operation.code == .update {
            update = try? ValueUpdate(operation.value)
        } else if case .value(let change)? = try? RecordUpdate(operation.value).action {
            update = change
        }
        switch update?.change {
        case .append, .overwrite: return value.content.count - operation.value.count
        default: return 0
        }
    }
}

extension ClientOperation {
    /// Whether the operation's effect or response depends on the stored record.
    public var dependsOnPrevious: Bool {
        switch code {
        case .put, .delete: !flags.isDisjoint(with: [.conditional, .wantsPrevious])
        case .get, .readRecord, .readRecords, .update, .updateKey, .transact: true
        case .list, .execute, .query, .wait, .store, .result: false
        }
    }

    /// Returns the fields of an inline hash that a `readRecord` operation asks for, or nil if it asks for none or is
    /// another operation.
    public func fieldNames() throws(DatabaseError) -> FieldNames? {
        guard code == .readRecord, !value.isEmpty || !flags.contains(.withoutValue) else {
            return nil
        }
        return try FieldNames(value)
    }

    /// Whether the operation may increase the stored bytes. It is false for a malformed operation.
    public var needsSpace: Bool {
        guard code == .transact else { return (try? demand())?.needsSpace ?? false }
        var reader = ByteReader(value)
        guard let transaction = try? Transaction(from: &reader) else { return false }
        return transaction.operations.contains(where: \.needsSpace)
            || transaction.effects.contains(where: \.needsSpace)
    }

    /// Returns the space and response requirements of an operation on a single record. Decodes an update in full and
    /// throws if it is malformed, so that the leader does not log what no replica could decode.
    public func demand() throws(DatabaseError) -> WriteDemand {
        var demand = WriteDemand()
        switch code {
        case .update: demand.add(try ValueUpdate(value), value.count)
        case .updateKey:
            switch try RecordUpdate(value).action {
            case .value(let update): demand.add(update, value.count)
            case .fields(let updates, _):
                for field in updates { demand.add(field.update) }
                demand.growth = updates.reduce(value.count) { $0 + $1.update.gap }
                demand.updateCount = max(1, updates.count)
            case .claim, .replace:
                demand.needsSpace = true
                demand.written = value.count
            case .release, .expire: break
            }
        case .get: demand.answersValue = !flags.contains(.withoutValue)
        case .readRecord: demand.answersValue = try fieldNames() != nil
        case .put, .store:
            demand.needsSpace = true
            demand.written = value.count
        case .delete, .list, .transact, .readRecords, .execute, .query, .wait, .result: break
        }
        return demand
    }
}
