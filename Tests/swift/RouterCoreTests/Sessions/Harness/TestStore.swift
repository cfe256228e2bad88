// Stands in for the nodes: applies operations and transactions to a dictionary.

import KVBase
import LeaderCommands
import ShardCore
import ValueCore
import WireProtocol

struct TestStore {
    struct Result {
        var error: ErrorCode?
        var found = false
        var sequencer = Sequencer.zero
        var payload: Bytes = []

        func response(token: UInt32) -> Bytes {
            var writer = ByteWriter()
            payload.withUnsafeBytes {
                writer.writeResponse(
                    token: token, error: error, flags: found ? .found : [], sequencer: sequencer,
                    payload: $0)
            }
            return writer.take()
        }
    }

    private struct Key: Hashable {
        var shard: ShardID
        var bytes: Bytes

        /// A Redis key, in the only shard of `_keys`.
        static func name(_ name: String) -> Key { Key(shard: ShardID(5), bytes: Bytes(name.utf8)) }
    }

    private var records: [Key: (value: NewValue, sequencer: Sequencer)] = [:]
    private(set) var writeCount: UInt64 = 0
    /// While false, programs are refused.
    var evaluatesPrograms = false
    var droppedShards: Set<ShardID> = []

    mutating func apply(_ operation: ClientOperation, at time: Timestamp) -> Result {
        do throws(DatabaseError) {
            return try execute(operation, at: time)
        } catch {
            return Result(error: error.code, payload: Bytes(error.message.utf8))
        }
    }

    private mutating func execute(_ operation: ClientOperation, at time: Timestamp)
        throws(DatabaseError) -> Result
    {
        if droppedShards.contains(operation.shard) { return Result(error: .staleEpoch) }
        let key = Key(shard: operation.shard, bytes: Bytes(operation.key))
        let record = records[key]
        var result = Result(found: record != nil, sequencer: record?.sequencer ?? .zero)
        var payload = ByteWriter()
        switch operation.code {
        case .get: record?.value.content.withUnsafeBytes { payload.writeRaw($0) }
        case .put
        where operation.flags.contains(.conditional) && operation.expected != result.sequencer:
            result.error = .conditionFailed
        case .put: result.sequencer = write(NewValue(content: Bytes(operation.value)), to: key)
        case .delete: result.sequencer = write(nil, to: key)
        case .readRecord:
            try record?.value.withStored {
                payload.write($0.flags)
                $0.write(into: &payload)
            }
        case .update, .updateKey:
            func apply(to value: StoredValue?) throws(DatabaseError) -> ValueOutcome {
                var reader = ByteReader(operation.value)
                return try operation.code == .update
                    ? ValueUpdate(from: &reader).apply(to: value, at: time, isField: true)
                    : RecordUpdate(operation.value).apply(to: value, at: time)
            }
            let outcome =
                if let record { try record.value.withStored(apply) } else { try apply(to: nil) }
            switch outcome.effect {
            case .unchanged: break
            case .removed: result.sequencer = write(nil, to: key)
            case .put(let value): result.sequencer = write(value, to: key)
            }
            outcome.response.encode(into: &payload)
            if operation.code == .updateKey {
                payload.write(list: outcome.fields) { $1.encode(into: &$0) }
            }
        case .execute where evaluatesPrograms, .query where evaluatesPrograms:
            return try evaluate(operation, at: time).result
        case .execute, .query, .wait, .store, .result: result.error = .invalidRequest
        case .transact, .readRecords:
            var reader = ByteReader(operation.value)
            return try execute(Transaction(from: &reader), at: time)
        case .list:
            var reader = ByteReader(operation.value)
            let request = try ListRequest(from: &reader)
            if request.parts.contains(where: { droppedShards.contains($0.shard) }) {
                return Result(error: .staleEpoch)
            }
            page(request, hasValues: !operation.flags.contains(.withoutValue)).encode(
                into: &payload)
        }
        result.payload = payload.take()
        return result
    }

    /// Evaluates a program, and applies its effects.
    private mutating func evaluate(_ operation: ClientOperation, at time: Timestamp)
        throws(DatabaseError) -> (result: Result, isFinished: Bool)
    {
        let shard = operation.shard
        let host = TestProgramHost(at: time, writeCount: writeCount) { [records] in
            records[Key(shard: shard, bytes: $0)]
        }
        let output = try host.run(Program(operation.value))
        var result = Result(payload: output.result.encode())
        for effect in output.effects {
            result.sequencer = write(effect.value, to: Key(shard: shard, bytes: effect.key.bytes))
        }
        guard case .finished = output.result.ending else { return (result, false) }
        return (result, true)
    }

    private mutating func execute(_ transaction: Transaction, at time: Timestamp)
        throws(DatabaseError) -> Result
    {
        if transaction.operations.contains(where: { droppedShards.contains($0.shard) }) {
            return Result(error: .staleEpoch)
        }
        for watch in transaction.watched {
            let record = records[Key(shard: watch.shard, bytes: Bytes(watch.key))]
            if record?.sequencer ?? .zero != watch.sequencer {
                return Result(error: .conditionFailed)
            }
        }
        var (operations, parts) = (transaction.operations[...], [Result]())
        if evaluatesPrograms, let queued = transaction.program {
            // The other operations are applied only if the program commits.
            let program = try evaluate(queued, at: time)
            parts = [program.result]
            if !program.isFinished { operations = [] }
        }
        parts = operations.map { apply($0, at: time) } + parts
        var payload = ByteWriter()
        payload.write(list: parts) { writer, part in
            part.payload.withUnsafeBytes {
                TransactionResponse(
                    error: part.error, found: part.found, sequencer: part.sequencer, payload: $0
                ).encode(into: &writer)
            }
        }
        return Result(payload: payload.take())
    }

    /// Pages have at most two records, so that small tables need several requests.
    private func page(_ request: ListRequest, hasValues: Bool) -> ListPage {
        var found: [ListedRecord] = []
        for (key, record) in records where request.parts.contains(where: { $0.shard == key.shard })
        {
            if key.bytes.lexicographicallyPrecedes(request.from) { continue }
            if request.isFromExclusive, key.bytes == request.from { continue }
            if let to = request.to, !key.bytes.lexicographicallyPrecedes(to) { continue }
            found.append(
                ListedRecord(
                    key: key.bytes, value: hasValues ? record.value.content : [],
                    sequencer: record.sequencer))
        }
        found.sort { $0.key.lexicographicallyPrecedes($1.key) }
        // A routed count may exceed the limit.
        let page = request.isRoutedCount ? found : Array(found.prefix(min(2, Int(request.limit))))
        return ListPage(
            count: UInt32(page.count), hasMore: page.count < found.count,
            lastKey: page.last?.key ?? [], records: request.isCountOnly ? [] : page)
    }

    mutating func claim(_ name: String, for table: TableID) {
        guard case .put(let claim) = ValueOutcome.claimed(by: table).effect else { return }
        _ = write(claim, to: .name(name))
    }

    mutating func copyKey(_ name: String, to target: String) {
        _ = write(records[.name(name)]?.value, to: .name(target))
    }

    /// Stores each field of an inline hash as a record of `shard`.
    mutating func copyFields(of name: String, to shard: ShardID) throws(DatabaseError) {
        guard let hash = records[.name(name)]?.value, hash.kind == .hash else { return }
        try hash.withStored { (value) throws(DatabaseError) in
            var fields = try InlineHash(value).fields(at: Timestamp(milliseconds: 0))
            while let field = try fields.next() {
                _ = write(NewValue(field.value), to: Key(shard: shard, bytes: Bytes(field.name)))
            }
        }
    }

    private mutating func write(_ value: NewValue?, to key: Key) -> Sequencer {
        writeCount += 1
        let sequencer = Sequencer(time: writeCount, counter: 0, node: NodeID(1))
        records[key] = value.map { ($0, sequencer) }
        return sequencer
    }
}
