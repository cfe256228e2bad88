// Interprets a `StoreOperation` on the fields of a hash as if they were the records of a table.
//
// KV.PUT gives the hash pages, so that each field has its own sequencer. Where hashes must stay inline, their fields
// share one.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

struct RecordOperations {
    /// An internal command whose reply changes when a hash is deleted or replaced, but not when its fields change.
    static let identity = LeaderCommand(
        CommandSpec(
            name: LeaderCommands.hashIdentity, arity: 2, group: .rangekeeper, access: .names(.read),
            keyPosition: 1, summary: "")
    ) { (command, evaluation) throws(DatabaseError) in
        let (key, store) = (command.bytes(1), evaluation.store)
        guard let value = try store.value(of: key), value.kind == .pagedHash else {
            return evaluation.reply.null()
        }
        evaluation.reply.bulk(
            try PagedHash(value, key: key, in: store).baseSequencer?.description ?? "")
    }

    let definition: DataCommand
    let command: ParsedCommand
    let evaluation: Evaluation
    let key: Bytes

    func run() throws(DatabaseError) {
        switch definition.operation {
        case .get(_, let parse): try get(parse(command))
        case .scan(let parse): try list(parse(command))
        case .put(_, let parse): try write(command[3], parse(command).options)
        case .delete(let parse): try write(nil, parse(command).options)
        case .update, .copy: throw .notEvaluated(definition)
        }
    }

    private var store: any RecordStore { evaluation.store }

    private func get(_ request: GetRequest) throws(DatabaseError) {
        let field = try namedField(in: store)
        var result = StoreResult(exists: field != nil)
        if request.stalenessMax != nil { result.staleness = .zero }
        guard let field else { return try reply(result) }
        result.sequencer = try sequencer(of: field)
        try field.withStored { (value) throws(DatabaseError) in
            result.value = value.content
            try reply(result)
        }
    }

    private func list(_ request: ScanRequest) throws(DatabaseError) {
        guard case .range(let range) = request.selection else { throw .notEvaluated(definition) }
        let value = try store.value(of: key)
        guard let value, value.kind == .pagedHash else { return try list(request, inline: value) }
        // The zero byte makes the least key above `from`.
        let fields = try PagedHash(value, key: key, in: store)
            .fields(from: (range.from + (range.isFromExclusive ? [0] : []))[...])
        var (page, visited, byteCount) = ([HashField](), 0, 0)
        var (last, lastKey) = (ByteSlice(), Bytes?.none)
        while let field = try fields.next(),
            range.to.map({ field.name.sorts(before: $0[...]) }) ?? true
        {
            if page.count == range.limit || visited == CollectionLimits.orderedPageFieldsMax
                || byteCount >= Limits.listPageBytesMax
            {
                lastKey = Bytes(last)
                break
            }
            if store.now <= field.deadline { page.append(field) }
            (last, visited) = (field.name, visited + 1)
            byteCount += field.name.count + field.value.count
        }
        request.reply.header(ScanSummary(count: page.count, lastKey: lastKey), &evaluation.reply)
        for field in page {
            let sequencer = try sequencer(of: field)
            field.name.withUnsafeBytes { name in
                field.value.withUnsafeBytes {
                    request.reply.entry((name, $0, sequencer), &evaluation.reply)
                }
            }
        }
    }

    private func list(_ request: ScanRequest, inline value: NewValue?) throws(DatabaseError) {
        try value.withStored { (value) throws(DatabaseError) in
            let fields = try InlineFields(of: value, in: store).all
            let sequencer = fields.isEmpty ? .zero : try store.committedSequencer(of: key)
            request.writeReply(fields: fields, sequencer: sequencer, into: &evaluation.reply) {
                _ in []
            }
        }
    }

    /// Sets the field that argument 2 names, or deletes it if `value` is nil.
    private func write(_ value: UnsafeRawBufferPointer?, _ options: RecordWriteOptions)
        throws(DatabaseError)
    {
        // The read comes first, since the key may name a table that accepts a context.
        let field = try namedField(in: store)
        guard options.context == nil else { throw .contextNotSupported }
        if let expected = options.expected { try check(field, has: expected) }
        var result = StoreResult(exists: field != nil)
        result.acks = options.acks.map { $0 == .all ? .all : .majority }
        if let value {
            result.sequencer = try put(value)
        } else if result.exists {
            try updateField(.remove)
        }
        try reply(result)
    }

    /// Sets the field that argument 2 names, and returns its new sequencer.
    private func put(_ value: UnsafeRawBufferPointer) throws(DatabaseError) -> Sequencer {
        if evaluation.largeHashes == .inline, let placeholder = evaluation.sequencerPlaceholder,
            try store.value(of: key)?.kind != .pagedHash
        {
            try updateField(.set(value))
            return placeholder
        }
        guard store.allowsPages else {
            throw DatabaseError(.overloaded, "the database was split meanwhile; try again")
        }
        var hash = try open()
        let sequencer = try hash.put(value, as: command.slice(2))
        try hash.save()
        return sequencer
    }

    private func updateField(_ change: ValueUpdate.Change) throws(DatabaseError) {
        _ = try HashWriter(key: key, evaluation: evaluation)
            .update([FieldUpdate(command[2], ValueUpdate(change))])
    }

    /// Throws unless `field` has the sequencer `expected`, or is missing if that is `.zero`.
    private func check(_ field: HashField?, has expected: Sequencer) throws(DatabaseError) {
        let found = try field.map(sequencer(of:)) ?? .zero
        guard found != expected else { return }
        // The fields of an inline hash share a sequencer. The transaction's own write to another field must not fail
        // the condition, or no retry could ever succeed.
        if let field, let start = evaluation.transactionStart,
            try start.value(of: key)?.kind == .hash, let original = try namedField(in: start),
            original.value == field.value, try start.sequencer(of: key) == expected
        {
            return
        }
        throw .conditionFailed(found: found)
    }

    /// Returns the field that argument 2 names.
    private func namedField(in store: any RecordStore) throws(DatabaseError) -> HashField? {
        let value = try store.value(of: key)
        if let value, value.kind == .pagedHash {
            return try PagedHash(value, key: key, in: store).field(command.slice(2))
        }
        return try value.withStored { (value) throws(DatabaseError) in
            try InlineFields(of: value, in: store)[command[2]].map {
                HashField(
                    name: command.slice(2), value: ByteSlice($0.content), deadline: $0.deadline)
            }
        }
    }

    /// Opens the key as a paged hash. An inline or missing hash is converted in memory, and stored only by `save`.
    private func open() throws(DatabaseError) -> PagedHash {
        let value = try store.value(of: key)
        if let value, value.kind == .pagedHash { return try PagedHash(value, key: key, in: store) }
        let converted = try value.withStored { (inline) throws(DatabaseError) in
            try PagedHash(converting: inline, key: key, in: store, isVersioned: true)
        }
        guard let converted else {
            throw DatabaseError(.tooLarge, "a field of the hash is too large for this command")
        }
        return converted
    }

    private func sequencer(of field: HashField) throws(DatabaseError) -> Sequencer {
        field.sequencer == .zero ? try store.committedSequencer(of: key) : field.sequencer
    }

    private func reply(_ result: StoreResult) throws(DatabaseError) {
        var results = try ResultWriter(definition, command, count: 1, into: evaluation)
        try results.add(result)
    }
}
