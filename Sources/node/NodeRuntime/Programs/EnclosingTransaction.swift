import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore

/// A `transact` operation that contains a program, so that tables or several shards change together under one
/// sequencer. It can still abort when it is applied, so later programs cannot build on the program's effects. It is
/// logged as an ordinary write to each key that the program has used.
struct EnclosingTransaction {
    /// Replicas apply all effects in one turn. No more of the smallest ones fit into `Limits.atomicBytesMax`.
    private static let effectsMax = Limits.atomicBytesMax / ClientOperation.headerByteCount
    /// The most bytes of the transaction in the log.
    private static let bytesMax = Limits.evaluatedTransactionBytesMax

    /// The shards of the transaction's operations on tables.
    let otherShards: Set<ShardID>
    private let request: Bytes

    /// Copies the operation, which must be a valid `transact` with a program.
    init(_ operation: ClientOperation, _ transaction: Transaction) {
        request = Bytes(operation.bytes)
        otherShards = Set(transaction.shards.filter { $0 != transaction.program?.shard })
    }

    /// Whether the transaction must wait before it is logged, because another program holds one of `otherShards`.
    func waits(for holds: ShardHolds) -> Bool { otherShards.contains(where: holds.contains) }

    var byteCount: Int { request.count }

    /// Queues the transaction for the log, with its program replaced by `output`. Returns false if it must wait and be
    /// retried. `keyHashes` are the hashes of the storage keys that the program has read.
    func log(
        _ output: ProgramRunner.Output, keyHashes: [UInt64], in shards: ProgramShards,
        for waiter: Waiter, to writes: WritePipeline, at now: Instant
    ) throws(DatabaseError) -> Bool {
        guard output.effects.count <= Self.effectsMax else {
            throw DatabaseError(
                .tooLarge,
                "transaction too large: with a table, several shards or a KV. read after a write, it"
                    + " can change at most \(Self.effectsMax) records; nothing was applied")
        }
        let replaced = try replacingProgram(with: output, in: shards)
        // The program has checked the room for its effects. Their size only limits the reads that wait for them.
        var demand = WriteDemand()
        demand.updateCount = 0
        demand.written = output.effects.reduce(0) { max($0, $1.value?.content.count ?? 0) }
        let keys = keyHashes.map {
            RequestQueue.Subject(keyHash: $0, presentBytes: 0, demand: demand)
        }
        return try Self.decode(replaced) {
            (operation, transaction) throws(DatabaseError) in
            try writes.log(
                operation, transaction, waiter,
                lookingUntil: now + TurnShares.engineShare, programKeys: keys)
        }
    }

    /// Encodes the transaction with its program replaced by the program's result and effects. If the program did not
    /// finish, the transaction's table operations are left out. Throws `.tooLarge` above `bytesMax`.
    private func replacingProgram(with output: ProgramRunner.Output, in shards: ProgramShards)
        throws(DatabaseError) -> Bytes
    {
        try Self.decode(request) { (whole, transaction) throws(DatabaseError) in
            let program = transaction.program!
            let operations = output.result.ending == .finished ? transaction.operations : []
            var value = ByteWriter(reserving: request.count)
            value.writeTransaction(
                watched: transaction.watched,
                operations: operations.count + 1 + output.effects.count)
            for operation in operations { value.writeRaw(operation.bytes) }
            value.writeResult(
                output.result.encode(), group: program.group, program.shard, program.epoch)
            for effect in output.effects {
                guard value.count <= Self.bytesMax else { break }
                let shard = shards.shard(of: effect.key.bytes).shard
                value.writeEffect(
                    effect.value, of: effect.key.bytes, group: program.group, shard.id, shard.epoch)
            }
            guard value.count <= Self.bytesMax else {
                throw DatabaseError(
                    .tooLarge,
                    "transaction too large: with a table, several shards or a KV. read after a"
                        + " write, its replies and changed records can have at most \(Self.bytesMax) bytes;"
                        + " nothing was applied")
            }
            var writer = ByteWriter(reserving: value.count + 64)
            value.bytes.withUnsafeBytes {
                writer.writeOperation(
                    group: whole.group, shard: whole.shard, epoch: whole.epoch, code: .transact,
                    flags: whole.flags.subtracting(.conditional).union(.exemptsResult),
                    number: whole.number, key: whole.key, value: $0)
            }
            return writer.take()
        }
    }

    private static func decode<Value>(
        _ bytes: Bytes, _ body: (ClientOperation, Transaction) throws(DatabaseError) -> Value
    ) throws(DatabaseError) -> Value {
        try bytes.withOperation { (operation) throws(DatabaseError) in
            var reader = ByteReader(operation.value)
            return try body(operation, Transaction(from: &reader))
        }
    }
}
