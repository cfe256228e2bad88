// Interprets a `StoreOperation` whose positions refer to keys.

import CollectionCore
import KVBase
import RESP
import RedisCommands
import ValueCore

struct KeyOperations {
    let definition: DataCommand
    let command: ParsedCommand
    let evaluation: Evaluation

    func run() throws(DatabaseError) {
        do { try perform() } catch { throw error.code == .isTable ? .keyIsTable : error }
    }

    private func perform() throws(DatabaseError) {
        switch definition.operation {
        case .get(let projection, let parse): try get(parse(command).positions, projection)
        case .scan: throw .notEvaluated(definition)
        case .put(let ifAbsent, let parse): try put(parse(command), ifAbsent: ifAbsent)
        case .delete(let parse):
            let positions = try parse(command).positions
            var results = try results(positions.count)
            for position in positions { try results.add(apply(ValueUpdate(.remove), at: position)) }
        case .update(_, let parse):
            let request = try parse(command)
            var results = try results(1)
            let position = request.arguments.lowerBound
            if request.skipsTables, try valueOrTable(of: command.bytes(position))?.kind == .table {
                return try results.add(StoreResult(exists: false))
            }
            try results.add(apply(request.update, at: position))
        case .copy(let parse):
            let isApplied = try copy(parse(command))
            var results = try results(1)
            try results.add(StoreResult(exists: true, isApplied: isApplied))
        }
    }

    private var store: any RecordStore { evaluation.store }

    private func results(_ count: Int) throws(DatabaseError) -> ResultWriter {
        try ResultWriter(definition, command, count: count, into: evaluation)
    }

    /// Reads a key. The name of a table yields an empty value of kind `.table` instead of an error.
    private func valueOrTable(of key: Bytes) throws(DatabaseError) -> NewValue? {
        do {
            return try store.value(of: key)
        } catch {
            guard error.code == .isTable else { throw error }
            return NewValue(kind: .table, content: [])
        }
    }

    private func get(_ positions: Range<Int>, _ projection: Projection) throws(DatabaseError) {
        var results = try results(positions.count)
        for position in positions {
            var value = try valueOrTable(of: command.bytes(position))
            if let kind = value?.kind, kind != .string {
                if projection == .string { throw .wrongKind }
                if projection == .stringOrMissing { value = nil }
            }
            try value.withStored { (value) throws(DatabaseError) in try results.add(found: value) }
        }
    }

    private func put(_ request: PutRequest, ifAbsent: Bool) throws(DatabaseError) {
        if ifAbsent {
            for position in request.positions
            where try store.value(of: command.bytes(position)) != nil {
                var results = try results(1)
                return try results.add(StoreResult(exists: true, isApplied: false))
            }
        }
        var results = try results(request.pairs.count / 2)
        for position in request.positions {
            try results.add(apply(ValueUpdate(.set(command[position + 1])), at: position))
        }
    }

    private func apply(_ update: ValueUpdate, at position: Int)
        throws(DatabaseError) -> ValueResponse
    {
        let key = command.bytes(position)
        let old = try store.value(of: key)
        let outcome = try old.withStored { (old) throws(DatabaseError) in
            try RecordUpdate(.value(update)).apply(to: old, at: store.now)
        }
        try store.apply(outcome.effect, to: key)
        return outcome.response
    }

    /// Copies or renames the key in argument 1 to the key in argument 2. Returns false if the destination exists and
    /// may not be replaced, or if the source of a copy is missing. Renaming a missing key throws.
    private func copy(_ request: CopyRequest) throws(DatabaseError) -> Bool {
        guard request.database == nil else {
            throw .invalid("COPY with DB is not supported in transactions or scripts")
        }
        let (source, destination) = (command.bytes(1), command.bytes(2))
        guard let value = try store.value(of: source) else {
            if request.removesSource { throw .noSuchKey }
            return false
        }
        guard try store.value(of: destination) == nil || request.replacesDestination else {
            return false
        }
        guard source != destination else { return true }
        if request.removesSource {
            try store.move(value, from: source, to: destination)
        } else {
            try store.install(KeyImage(of: value, at: source, in: store), at: destination)
        }
        return true
    }
}
