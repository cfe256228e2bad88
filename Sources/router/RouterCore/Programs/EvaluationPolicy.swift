// Decides which commands and transactions the leader evaluates.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore

struct EvaluationPolicy: SessionComponent {
    /// Why a transaction is evaluated. Unless that is `required`, its commands on table records are planned and sent with the
    /// program, and all of it can be planned instead, but not on paged hashes.
    enum Need {
        case required
        case hashes
        /// It has `KV.` commands, which create tables and convert inline hashes unless it meets a paged one.
        case records
    }

    let session: ClientSession

    // MARK: Hashes

    /// The operator wants large hashes as tables.
    var convertsHashes: Bool { session.database.hasTables && isConversionEnabled }

    private var isConversionEnabled: Bool {
        router.settings.convertsLargeHashes && router.settings.createsImplicitTables
    }

    func largeHashes(in database: DatabaseID) -> LargeHashes {
        guard database.hasTables else { return .paged }
        return isConversionEnabled || !router.core.map.isUndivided(.zero) ? .inline : .versioned
    }

    /// Whether hashes that are not tables may have pages, outside a transaction that is planned.
    var takesHashes: Bool { !session.transaction.isPlanning && hasPages }

    var hasPages: Bool {
        router.level >= .programs && router.core.map.table(of: session.database) != nil
            && largeHashes(in: session.database) != .inline
    }

    /// Otherwise a large hash gets pages with the next write that the leader evaluates.
    var convertsByGrowth: Bool { hashes.hasImplicitTables && !hasPages }

    /// Whether a write that may not fit into the record converts the hash. Where pages exist, that is only for a
    /// transaction above their limits, which earlier releases accepted in this way.
    var convertsToFit: Bool {
        convertsByGrowth
            || hashes.hasImplicitTables
                && session.transaction.evaluationFailure?.error.code == .tooLarge
    }

    /// False if the transaction would have too many operations with that hash as a table. Options count as fields.
    func mayFitAsTable(_ name: UnsafeRawBufferPointer) -> Bool {
        var fieldCount = 0
        CommandReader.read(session.transaction.commands) { command in
            guard CommandTable.find(command)?.traits.createsHash == true,
                compareBytes(command[1], name) == 0
            else { return }
            fieldCount += (command.count - 2) / 2
        }
        return fieldCount <= Limits.atomicOperationsMax
    }

    // MARK: Commands

    /// False for a hash of database 0 unless it joins a program, so that `HashExecutor` looks for its table only once.
    @inline(__always)
    func takes(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        if isRequired(id) { return true }
        guard
            !programs.isEmpty || session.transaction.isPlanning || session.deferred.needsEvaluation
        else { return false }
        return joins(command, id)
    }

    @inline(__always)
    private func isRequired(_ id: CommandID) -> Bool {
        id.traits.handler == .program
            || id.traits.target == .fields && !session.database.hasTables
                && router.core.map.table(of: session.database) != nil
    }

    private func joins(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        if session.transaction.isPlanning {
            guard let need = evaluator.need else { return false }
            if need != .required, id.traits.usesRecords, isPlanned(command, id) { return false }
            guard id.traits.target == .records else { return id.isAdaptable || id.isPublish }
            return hasPages && (session.database.hasTables || !id.spec.isWrite)
        }
        guard case .store = id.definition.body, replay.slot == nil,
            command.count == 1 || !isTable(command[1])
        else { return false }
        if session.deferred.needsEvaluation { return true }
        if id.traits.target == .fields { return hasPages && !hashes.createsTable(command, id) }
        if id.traits.target == .records {
            return session.database.hasTables && programs.endsWithRecords(of: command[1])
        }
        // Commands on several keys have higher limits than a program.
        return id.isAdaptable && id.hasOneKey(command)
    }

    // MARK: Transactions

    /// Nil if the transaction is to be planned.
    func need(of commands: Bytes) -> Need? {
        var need: Need?
        let allowsHashes = hasPages && session.transaction.evaluationFailure == nil
        CommandReader.read(commands) { command in
            guard need != .required, let id = CommandTable.find(command) else { return }
            if isRequired(id) || id.isPublish || id.traits.handler == .exchange {
                need = .required
            } else if allowsHashes, id.traits.usesRecords, !isPlanned(command, id) {
                if id.traits.target == .records { need = .records }
                if id.traits.target == .fields { need = need ?? .hashes }
            }
        }
        return need
    }

    /// Only a plan can use the records of a table. Commands on keys need just its claim, so the program takes them all
    /// and keeps their order, even if the map is stale. Planning refuses the deletion of a table.
    private func isPlanned(_ command: ParsedCommand, _ id: CommandID) -> Bool {
        (id.traits.target != .keys || id.traits.deletesKeys) && !tableNames(in: command, id).isEmpty
    }

    func tableNames(in command: ParsedCommand, _ id: CommandID) -> [Bytes] {
        id.definition.spec.keyPositions(in: command.count)?
            .filter { isTable(command[$0]) }.map(command.bytes) ?? []
    }
}
