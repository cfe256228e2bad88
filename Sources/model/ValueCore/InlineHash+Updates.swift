// Updates of fields: one pass over the hash, whatever their number.

import KVBase

/// An update of one hash field. It must not outlive the bytes that it was made from.
public struct FieldUpdate {
    public var name: UnsafeRawBufferPointer
    public var update: ValueUpdate

    public init(_ name: UnsafeRawBufferPointer, _ update: ValueUpdate) {
        self.name = name
        self.update = update
    }
}

extension InlineHash {
    /// The most bytes that one command's field updates may write and return in total. Only a command that names a large
    /// field many times reaches this limit.
    static let workBytesMax = 4 * Limits.valueBytesMax

    /// Returns the result of applying all `updates` to the hash, or throws if any fails. Updates of one field apply in
    /// order. Unless the conditions in `options` (`ifAbsent`, `ifPresent`) hold for each field before its first update,
    /// nothing changes and `response.isMet` is false.
    func apply(
        _ updates: [FieldUpdate], _ options: UpdateOptions, at time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        var outcome = ValueOutcome(ValueResponse(existed: !bytes.isEmpty))
        outcome.fields = Array(repeating: ValueResponse(existed: false), count: updates.count)
        var writer = InlineHashWriter(reserving: bytes.count + 64)
        var isChanged = false
        var work = 0

        var fields = fields(at: time)
        var next = try fields.next()
        var order = updates.indices.sorted {
            let order = compareBytes(updates[$0].name, updates[$1].name)
            return order < 0 || order == 0 && $0 < $1
        }[...]
        while let first = order.first {
            let name = updates[first].name
            let ofField = order.prefix { compareBytes(updates[$0].name, name) == 0 }
            order = order.dropFirst(ofField.count)
            while let field = next, compareBytes(field.name, name) < 0 {
                writer.keep(field)
                next = try fields.next()
            }
            var present: Field?
            if let field = next, compareBytes(field.name, name) == 0 {
                present = field
                next = try fields.next()
            }
            if !options.allow(valueThere: present != nil) { outcome.response.isMet = false }

            var state = FieldState.stored(present?.value)
            for index in ofField {
                let done = try state.apply(updates[index].update, at: time)
                outcome.fields[index] = done.response
                work += done.response.value?.count ?? 0
                if case .put(let value) = done.effect { work += value.content.count }
                guard work <= Self.workBytesMax else {
                    throw DatabaseError(
                        .tooLarge,
                        "command too large: its values total more than \(Self.workBytesMax) bytes")
                }
            }
            switch state {
            case .stored: if let present { writer.keep(present) }
            case .new(let value):
                isChanged = isChanged || present != nil || value != nil
                if let value { try writer.put(name, value) }
            }
        }
        guard isChanged, outcome.response.isMet else {
            outcome.response.isLarge = isLarge(bytes.count)
            return outcome
        }
        while let field = next {
            writer.keep(field)
            next = try fields.next()
        }
        outcome.effect = try writer.finish(deadline)
        if case .put(let value) = outcome.effect {
            outcome.response.isLarge = isLarge(value.content.count)
        }
        return outcome
    }

    /// Whether this hash, at a size of `byteCount`, should be converted to a table. False if the hash has its own
    /// expiry time, since a table cannot expire as a whole.
    private func isLarge(_ byteCount: Int) -> Bool {
        deadline == .never && byteCount > Limits.smallHashBytes
    }

    /// Returns the effect that rewrites the hash with `deadline` as its own expiry time. Fields that have expired at
    /// `time` are dropped, and the hash is removed if none is left.
    func renewed(
        until deadline: Timestamp, at time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome.Effect {
        var writer = InlineHashWriter(reserving: bytes.count + 8)
        var fields = fields(at: time)
        while let field = try fields.next() { writer.keep(field) }
        return try writer.finish(deadline)
    }
}

/// The value of a field between two updates of one command.
private enum FieldState {
    case stored(StoredValue?)
    case new(NewValue?)

    mutating func apply(
        _ update: ValueUpdate, at time: Timestamp
    ) throws(DatabaseError) -> ValueOutcome {
        let outcome =
            switch self {
            case .stored(let value): try update.apply(to: value, at: time, isField: true)
            case .new(.none): try update.apply(to: nil, at: time, isField: true)
            case .new(.some(let value)):
                try value.withStored { (value) throws(DatabaseError) in
                    try update.apply(to: value, at: time, isField: true)
                }
            }
        switch outcome.effect {
        case .unchanged: break
        case .removed: self = .new(nil)
        case .put(let value): self = .new(value)
        }
        return outcome
    }
}
