// Interprets a `StoreOperation` whose positions refer to the fields of a hash, inline or paged.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct FieldOperations {
    let definition: DataCommand
    let command: ParsedCommand
    let evaluation: Evaluation
    let key: Bytes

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
            let fields = try InlineFields(of: value, in: store)
            for position in positions {
                try results.add(found: fields[command[position]])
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
            try scan.write(InlineFields(of: value, in: store).all)
        }
    }

    // MARK: Writing

    /// Updates fields and writes the reply. `condition` must hold for all fields, or none changes.
    private func update(_ updates: [FieldUpdate], if condition: UpdateOptions = [])
        throws(DatabaseError)
    {
        let responses = try HashWriter(key: key, evaluation: evaluation).update(
            updates, if: condition)
        var results = try ResultWriter(
            definition, command, count: responses?.count ?? 1, into: evaluation)
        guard let responses else {
            return try results.add(StoreResult(exists: true, isApplied: false))
        }
        for response in responses { try results.add(response) }
    }
}

extension InlineFields {
    /// Parses the fields of the inline hash `value` that have not expired at `store.now`.
    init(of value: StoredValue?, in store: any RecordStore) throws(DatabaseError) {
        try self.init(of: value, at: store.now)
    }
}
