// Changes the fields of a hash, and gives it pages when it outgrows its record.

import CollectionCore
import KVBase
import ValueCore

struct HashWriter {
    /// The bytes of memory reserved for sorting and applying each field update of an inline hash.
    private static let updateBytes = 512

    let key: Bytes
    let evaluation: Evaluation

    private var store: any RecordStore { evaluation.store }

    /// Applies `updates` to the hash at `key`, and returns the result for each field. Returns nil, and changes nothing,
    /// unless `condition` holds for all fields.
    func update(_ updates: [FieldUpdate], if condition: UpdateOptions = [])
        throws(DatabaseError) -> [ValueResponse]?
    {
        let value = try store.value(of: key)
        if let value, value.kind == .pagedHash {
            return try update(PagedHash(value, key: key, in: store), updates, condition)
        }
        return try value.withStored { (value) throws(DatabaseError) in
            try update(inline: value, updates, condition)
        }
    }

    private func update(
        inline value: StoredValue?, _ updates: [FieldUpdate], _ condition: UpdateOptions
    )
        throws(DatabaseError) -> [ValueResponse]?
    {
        try store.reserve(updates.count * Self.updateBytes)
        let attempt = Result { () throws(DatabaseError) in
            try RecordUpdate(.fields(updates, condition)).apply(to: value, at: store.now)
        }
        if store.allowsPages, evaluation.largeHashes != .inline, outgrowsRecord(attempt),
            let paged = try PagedHash(
                converting: value, key: key, in: store,
                isVersioned: evaluation.largeHashes == .versioned)
        {
            evaluation.hasGrownHash = true
            return try update(paged, updates, condition)
        }
        let outcome = try attempt.get()
        try store.apply(outcome.effect, to: key)
        if outcome.response.isLarge {
            evaluation.largeHash = .init(key: key, isNew: !outcome.response.existed)
        }
        return outcome.response.isMet ? outcome.fields : nil
    }

    private func outgrowsRecord(_ attempt: Result<ValueOutcome, DatabaseError>) -> Bool {
        switch attempt {
        case .failure(let error): return error.code == .tooLarge
        case .success(let outcome):
            guard case .put(let value) = outcome.effect else { return false }
            // In database 0, programs written for earlier releases rely on what inline hashes allow up to this size.
            return value.content.count
                > (evaluation.largeHashes == .versioned
                    ? Limits.smallHashBytes : CollectionLimits.inlineHashBytesMax)
        }
    }

    private func update(
        _ hash: consuming PagedHash, _ updates: [FieldUpdate], _ condition: UpdateOptions
    )
        throws(DatabaseError) -> [ValueResponse]?
    {
        for update in updates where !condition.isEmpty {
            let exists = try hash.field(ByteSlice(update.name)) != nil
            if condition.contains(exists ? .ifAbsent : .ifPresent) { return nil }
        }
        var responses: [ValueResponse] = []
        for update in updates { responses.append(try hash.apply(update)) }
        try hash.save()
        return responses
    }
}
