// What a leader has to know of an update before it logs it.

import KVBase
import ShardCore
import ValueCore

public struct WriteDemand: Hashable, Sendable {
    /// It may add to what is stored.
    public var needsSpace = false
    /// About how many bytes the record has afterwards if it is rewritten, whatever was there.
    public var written = 0
    /// How many more than before if what is there stays.
    public var growth = 0
    /// The answer has values that were there.
    public var answersValue = false
    /// Changes of single values.
    public var updateCount = 1

    public init() {}

    fileprivate mutating func add(_ update: ValueUpdate) {
        if case .remove = update.change {} else { needsSpace = true }
        if update.options.contains(.answersValue) { answersValue = true }
    }

    /// An update of so many bytes to a value that is all of its record.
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
    /// Bytes that it may put in front of its own.
    fileprivate var gap: Int {
        if case .overwrite(let offset, _) = change { Int(offset) } else { 0 }
    }
}

extension ClientOperation {
    /// What it does or answers depends on the record that is there.
    public var dependsOnPrevious: Bool {
        switch code {
        case .put, .delete: !flags.isDisjoint(with: [.conditional, .wantsPrevious])
        case .get, .look, .lookMany, .update, .updateName, .transact: true
        case .list, .execute, .query, .wait, .store, .result: false
        }
    }

    /// The fields that it wants to read of an inline hash, nil for none.
    public func fieldNames() throws(DatabaseError) -> FieldNames? {
        guard code == .look, !value.isEmpty || !flags.contains(.withoutValue) else { return nil }
        return try FieldNames(value)
    }

    /// It may add to what is stored. False for a malformed operation.
    public var needsSpace: Bool {
        guard code == .transact else { return (try? demand())?.needsSpace ?? false }
        var reader = ByteReader(value)
        guard let transaction = try? Transaction(from: &reader) else { return false }
        return transaction.operations.contains(where: \.needsSpace)
            || transaction.effects.contains(where: \.needsSpace)
    }

    /// Returns the demand of an operation on a single record. Reads an update to its end: what no replica could read must not be logged.
    public func demand() throws(DatabaseError) -> WriteDemand {
        var demand = WriteDemand()
        switch code {
        case .update: demand.add(try ValueUpdate(value), value.count)
        case .updateName:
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
        case .look: demand.answersValue = try fieldNames() != nil
        case .put, .store:
            demand.needsSpace = true
            demand.written = value.count
        case .delete, .list, .transact, .lookMany, .execute, .query, .wait, .result: break
        }
        return demand
    }
}
