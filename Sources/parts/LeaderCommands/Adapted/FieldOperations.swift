// Interprets a `StoreOperation` whose positions refer to the fields of a hash, inline or paged.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct FieldOperations {
    private let definition: DataCommand
    private let command: ParsedCommand
    private let evaluation: Evaluation
    private let key: Bytes

    init(_ definition: DataCommand, _ command: ParsedCommand, _ evaluation: Evaluation) {
        self.definition = definition
        self.command = command
        self.evaluation = evaluation
        key = command.bytes(1)
    }

    func run() throws(DatabaseError) {
        switch definition.operation {
        case .get(_, let parse): try get(parse(command).positions)
        case .scan(let parse): try scan(parse(command))
        case .put(let ifAbsent, let parse):
            let updates = try parse(command).positions.map {
                FieldUpdate(command[$0], ValueUpdate(.set(command[$0 + 1])))
            }
            try update(updates, if: ifAbsent ? .ifAbsent : [])
        case .delete(let parse):
            try update(
                parse(command).positions.map { FieldUpdate(command[$0], ValueUpdate(.remove)) })
        case .update(_, let parse):
            let request = try parse(command)
            try update(request.fields(of: command), if: request.condition)
        case .copy: throw .notEvaluated(definition)
        }
    }

    private var store: any RecordStore { evaluation.store }

    // MARK: Reading

    private func get(_ positions: Range<Int>) throws(DatabaseError) {
        let value = try store.value(of: key)
        var results = try ResultWriter(
            definition, command, count: positions.count, into: evaluation)
        if let value, value.kind == .pagedHash {
            let hash = try PagedHash(value, key: key, in: store)
            for position in positions {
                if let field = try hash.field(command.slice(position)) {
                    try field.withStored { (value) throws(DatabaseError) in
                        try results.add(found: value)
                    }
                } else {
                    try results.add(found: nil)
                }
            }
            return
        }
        try value.withStored { (value) throws(DatabaseError) in
            let fields = try inlineFields(of: value)
            for position in positions {
                try results.add(found: Self.find(command[position], in: fields))
            }
        }
    }

    private func scan(_ request: ScanRequest) throws(DatabaseError) {
        let value = try store.value(of: key)
        let scan = HashScan(request, into: evaluation)
        if let value, value.kind == .pagedHash {
            guard try scan.write(PagedHash(value, key: key, in: store)) else {
                throw .notEvaluated(definition)
            }
            return
        }
        try value.withStored { (value) throws(DatabaseError) in
            try scan.write(inlineFields(of: value))
        }
    }

    /// Sorted by name.
    private func inlineFields(of value: StoredValue?) throws(DatabaseError) -> [InlineHash.Field] {
        guard let value else { return [] }
        var iterator = try InlineHash(value).fields(at: store.now)
        var fields: [InlineHash.Field] = []
        while let field = try iterator.next() { fields.append(field) }
        return fields
    }

    private static func find(_ name: UnsafeRawBufferPointer, in fields: [InlineHash.Field])
        -> StoredValue?
    {
        var candidates = fields.indices
        while !candidates.isEmpty {
            let middle = candidates.lowerBound + candidates.count / 2
            let order = compareBytes(fields[middle].name, name)
            if order == 0 { return fields[middle].value }
            candidates =
                order < 0 ? middle + 1..<candidates.upperBound : candidates.lowerBound..<middle
        }
        return nil
    }

    // MARK: Writing

    /// `condition`: must hold for all fields, or none changes.
    private func update(_ updates: [FieldUpdate], if condition: UpdateOptions = [])
        throws(DatabaseError)
    {
        let value = try store.value(of: key)
        let answers: [ValueAnswer]?
        if let value, value.kind == .pagedHash {
            answers = try update(PagedHash(value, key: key, in: store), updates, condition)
        } else {
            answers = try value.withStored { (value) throws(DatabaseError) in
                try update(inline: value, updates, condition)
            }
        }
        var results = try ResultWriter(
            definition, command, count: answers?.count ?? 1, into: evaluation)
        guard let answers else {
            return try results.add(StoreResult(exists: true, isApplied: false))
        }
        for answer in answers { try results.add(answer) }
    }

    /// Nil if the condition failed.
    private func update(
        inline value: StoredValue?, _ updates: [FieldUpdate], _ condition: UpdateOptions
    )
        throws(DatabaseError) -> [ValueAnswer]?
    {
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
        switch outcome.effect {
        case .unchanged: break
        case .removed: if value != nil { try store.setValue(nil, of: key) }
        case .put(let value): try store.setValue(value, of: key)
        }
        return outcome.answer.isMet ? outcome.fields : nil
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

    /// Nil if the condition failed.
    private func update(
        _ hash: consuming PagedHash, _ updates: [FieldUpdate], _ condition: UpdateOptions
    )
        throws(DatabaseError) -> [ValueAnswer]?
    {
        for update in updates where !condition.isEmpty {
            let exists = try hash.field(ByteSlice(update.name)) != nil
            if condition.contains(exists ? .ifAbsent : .ifPresent) { return nil }
        }
        var answers: [ValueAnswer] = []
        for update in updates { answers.append(try hash.apply(update)) }
        try hash.save()
        return answers
    }
}
