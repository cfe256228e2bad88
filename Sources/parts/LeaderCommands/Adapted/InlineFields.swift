// The fields of an inline hash, parsed for one command.

import CollectionCore
import KVBase
import ValueCore

/// Valid as long as the value that it was made from.
struct InlineFields {
    /// Sorted by name, without expired fields.
    private(set) var all: [InlineHash.Field] = []

    /// Throws `.wrongKind` for a value of another type.
    init(of value: StoredValue?, in store: any RecordStore) throws(DatabaseError) {
        guard let value else { return }
        var iterator = try InlineHash(value).fields(at: store.now)
        while let field = try iterator.next() { all.append(field) }
        try store.charge(all.count * WorkCost.inlineField)
    }

    subscript(name: UnsafeRawBufferPointer) -> StoredValue? {
        var candidates = all.indices
        while !candidates.isEmpty {
            let middle = candidates.lowerBound + candidates.count / 2
            let order = compareBytes(all[middle].name, name)
            if order == 0 { return all[middle].value }
            candidates =
                order < 0 ? middle + 1..<candidates.upperBound : candidates.lowerBound..<middle
        }
        return nil
    }
}
