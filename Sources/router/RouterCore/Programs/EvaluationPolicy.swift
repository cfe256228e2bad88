import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore
import ValueCore

/// Decides which commands and transactions run as programs on the leader, and which the router turns into plain
/// operations.
final class EvaluationPolicy {
    /// Why a transaction runs as a program on the leader. Unless the reason is `required`, its commands on tables are
    /// sent with the program as plain operations, and if it fails with pages, it runs again with its hashes inline.
    enum Need {
        case required
        case hashes
        /// The router could send all of the transaction's commands as plain operations in a `TransactionPlan`, but they
        /// are too many or too large for it.
        case size
    }

    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline

    init(_ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
    }

    // MARK: Hashes

    func largeHashes(in database: DatabaseID) -> LargeHashes {
        guard database.hasTables else { return .paged }
        return router.core.map.isUndivided(.zero) ? .versioned : .inline
    }

    /// Whether the map has the table of the selected database, without which no program can be sent.
    var hasDatabase: Bool { router.core.map.table(of: keyspace.database) != nil }

    /// Whether the next program keeps hashes inline: if they cannot have pages, or its transaction has failed that way.
    var keepsHashesInline: Bool { transaction.evaluationFailure != nil || !hasPages }

    /// Whether large hashes of the selected database are stored in pages, rather than in a single record.
    private var hasPages: Bool { hasDatabase && largeHashes(in: keyspace.database) != .inline }

    /// Whether KV.PUT or KV.DEL on a hash that is not a table runs as a program. Without pages, KV.PUT does so only in
    /// a transaction, since a pipeline's program cannot report the new sequencer of an inline hash.
    func evaluatesRecordWrite(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        guard keyspace.database.hasTables, hasDatabase else { return false }
        let isDeletion = id.traits.operationClass == .delete
        guard transaction.isPlanning else { return hasPages || isDeletion }
        // An older leader would commit the other commands after a failed condition.
        if router.formatVersion < .abortingConditions, RecordCommands.hasCondition(command) {
            return false
        }
        return !keepsHashesInline || isDeletion || router.formatVersion >= .recordsInHashes
    }

    // MARK: Commands

    @inline(__always)
    func isRequired(_ id: CommandID) -> Bool {
        id.traits.handler == .program
            || id.traits.target == .fields && !keyspace.database.hasTables && hasDatabase
    }

    /// Returns whether the command is an MSET that must run as a program to be atomic: its keys are in one shard or
    /// hash slot, but they may exceed the limits on an atomic batch of plain operations.
    func needsProgram(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        // A plan takes less than 64 bytes for each key, besides the key and its value.
        let keyCount = command.count / 2
        guard id.traits.operationClass == .put, !command.count.isMultiple(of: 2),
            keyCount > Limits.atomicOperationsMax
                || command.byteCount + 64 * keyCount > Limits.atomicBytesMax,
            !transaction.isPlanning, hasDatabase
        else { return false }
        guard keyspace.isSharded else {
            return router.core.map.isUndivided(keyspace.database)
                && id.spec.allKeys(of: command) { !keyspace.isTable($0) }
        }
        let slot = HashSlot.of(command[1])
        return id.spec.allKeys(of: command) { HashSlot.of($0) == slot }
    }

    // MARK: Transactions

    /// Returns why the transaction with the encoded `commands` must run as a program on the leader, or nil if the
    /// router sends it as plain operations instead.
    func need(of commands: Bytes) -> Need? {
        var need: Need?
        var usesKeys = false
        CommandReader.read(commands) { command in
            guard need != .required, let id = CommandTable.find(command) else { return }
            if isRequired(id) || id.isPublish || id.traits.handler == .exchange
                || id.listsKeys
            {
                need = .required
            } else if hasDatabase, id.traits.usesRecords, !isPlanned(command, id) {
                if id.traits.target != .keys { need = need ?? .hashes }
                usesKeys = true
            }
        }
        guard need == nil, usesKeys, transaction.exceedsPlan else { return need }
        return router.core.map.isUndivided(keyspace.database)
            ? .size : nil
    }

    /// Whether a command of a transaction must be sent as plain operations rather than in the program: it uses a
    /// table's records, or deletes a table, which planning refuses. Other commands on keys need only the record that
    /// reserves the table's name, so the program takes them all and keeps their order, even if the map is stale.
    func isPlanned(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        (id.traits.target != .keys || id.traits.deletesKeys)
            && !keyspace.tableNames(in: command, id).isEmpty
    }
}
