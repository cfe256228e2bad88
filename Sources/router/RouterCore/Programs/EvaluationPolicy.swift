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
        /// The transaction has `KV.` commands on names that are not tables. If none of its keys is a paged hash, it
        /// runs again without pages, so that those commands can create tables.
        case records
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

    /// Whether the `hashes.convert` setting, which turns large hashes into tables, applies to the selected database.
    var convertsHashes: Bool { keyspace.database.hasTables && isConversionEnabled }

    private var isConversionEnabled: Bool {
        router.settings.convertsLargeHashes && router.settings.createsImplicitTables
    }

    func largeHashes(in database: DatabaseID) -> LargeHashes {
        guard database.hasTables else { return .paged }
        return isConversionEnabled || !router.core.map.isUndivided(.zero) ? .inline : .versioned
    }

    /// Whether a hash may become a table because of its name or size.
    var hasImplicitTables: Bool {
        keyspace.database.hasTables && router.settings.createsImplicitTables
    }

    /// Whether the command creates a table if its key is unused. In a transaction it does not, since the table would
    /// outlive a failed EXEC.
    func createsTable(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        id.traits.createsHash && hasImplicitTables && !pipeline.isHashFound
            && !transaction.isPlanning && !command[1].contains(UInt8(ascii: ":"))
            && Limits.isValidTableName(command[1])
    }

    /// Whether every command on a hash that is not a table runs as a program. Otherwise `InlineHashExecutor` runs some.
    var evaluatesAllHashes: Bool {
        router.formatVersion >= .hashPrograms && transaction.programOverflow == nil
    }

    /// Whether the selected database exists, and commands on the fields of its hashes run as programs.
    var evaluatesHashes: Bool {
        evaluatesAllHashes ? router.core.map.table(of: keyspace.database) != nil : hasPages
    }

    /// Whether the next program may give hashes pages. After a transaction has failed that way, it may not.
    var triesPages: Bool {
        transaction.evaluationFailure == nil && transaction.programOverflow == nil && hasPages
    }

    /// Whether the next program keeps hashes inline, and reports the large ones for conversion to tables.
    var keepsHashesInline: Bool { evaluatesAllHashes && !triesPages }

    /// Whether the running command can be sent as a program to read a hash that is stored in pages. Always false while
    /// EXEC is turning its commands into plain operations.
    var canReadPages: Bool { !transaction.isPlanning && hasPages }

    /// Whether large hashes of the selected database are stored in pages, rather than in a single record.
    var hasPages: Bool {
        router.formatVersion >= .programs && router.core.map.table(of: keyspace.database) != nil
            && largeHashes(in: keyspace.database) != .inline
    }

    /// Whether a hash that grows large is converted to a table, which requires that implicit tables are enabled and
    /// that hashes cannot be stored in pages.
    var convertsByGrowth: Bool { hasImplicitTables && !hasPages }

    /// Whether a write that may overflow an inline hash's record converts the hash to a table. If hashes can be stored
    /// in pages, this is true only for a transaction that exceeds the limits of a program, because earlier releases
    /// accepted such a transaction by converting its hashes.
    var convertsToFit: Bool {
        convertsByGrowth
            || hasImplicitTables
                && transaction.evaluationFailure?.error.code == .tooLarge
    }

    /// Whether the transaction's writes to the hash `name` would stay within the limit on operations if it were a
    /// table, where each field is one operation. This may overestimate, since options are counted as fields.
    func mayFitAsTable(_ name: UnsafeRawBufferPointer) -> Bool {
        var fieldCount = 0
        CommandReader.read(transaction.commands) { command in
            guard CommandTable.find(command)?.traits.createsHash == true,
                compareBytes(command[1], name) == 0
            else { return }
            fieldCount += (command.count - 2) / 2
        }
        return fieldCount <= Limits.atomicOperationsMax
    }

    // MARK: Commands

    @inline(__always)
    func isRequired(_ id: CommandID) -> Bool {
        id.traits.handler == .program
            || id.traits.target == .fields && !keyspace.database.hasTables
                && router.core.map.table(of: keyspace.database) != nil
    }

    /// Returns whether the command is an MSET that must run as a program to be atomic: its keys are in one shard or
    /// hash slot, but they may exceed the limits on an atomic batch of plain operations.
    func needsProgram(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        // A plan takes less than 64 bytes for each key, besides the key and its value.
        let keyCount = command.count / 2
        guard id.traits.operationClass == .put, !command.count.isMultiple(of: 2),
            keyCount > Limits.atomicOperationsMax
                || command.byteCount + 64 * keyCount > Limits.atomicBytesMax,
            !transaction.isPlanning, router.formatVersion >= .largeCommits,
            router.core.map.table(of: keyspace.database) != nil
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
        let allowsHashes = evaluatesAllHashes ? evaluatesHashes : triesPages
        var usesKeys = false
        CommandReader.read(commands) { command in
            guard need != .required, let id = CommandTable.find(command) else { return }
            if isRequired(id) || id.isPublish || id.traits.handler == .exchange
                || id.listsKeys && router.formatVersion >= .keyspacePrograms
            {
                need = .required
            } else if allowsHashes, id.traits.usesRecords, !isPlanned(command, id) {
                // Without pages, `KV.PUT` makes its key a table.
                if id.traits.target == .records {
                    guard triesPages || id.traits.operationClass != .put else { return }
                    need = .records
                }
                if id.traits.target == .fields { need = need ?? .hashes }
                usesKeys = true
            }
        }
        guard need == nil, usesKeys, transaction.exceedsPlan else { return need }
        return router.formatVersion >= .longPrograms
            && router.core.map.isUndivided(keyspace.database)
            ? .size : nil
    }

    /// Decides what to do after a transaction that was sent as plain operations has failed on a paged hash. Returns the
    /// error for EXEC, or nil if the transaction can run again as a program. Clears the transaction's
    /// `evaluationFailure` unless it is final.
    func planDidMeetPagedHash() -> DatabaseError? {
        if let failure = transaction.evaluationFailure, failure.isFinal { return failure.error }
        if let error = transaction.programOverflow { return error }
        // The hash may have got its pages since the leader was asked, or since the map was read.
        transaction.setEvaluationFailure(nil)
        guard need(of: transaction.commands) == nil else { return nil }
        return convertsHashes ? .isPagedHash : .mapLacksPages
    }

    /// Whether a command of a transaction must be sent as plain operations rather than in the program: it uses a
    /// table's records, or deletes a table, which planning refuses. Other commands on keys need only the record that
    /// reserves the table's name, so the program takes them all and keeps their order, even if the map is stale.
    func isPlanned(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        (id.traits.target != .keys || id.traits.deletesKeys)
            && !keyspace.tableNames(in: command, id).isEmpty
    }
}
