// Commands that wait for a controller or for the map, and then run again.

import KVBase
import RESP
import RedisCommands
import SecurityCore
import ShardCore
import ValueCore

extension ClientSession {
    var isMapConfirmed: Bool { deferred.isMapConfirmed }
    var isHashFound: Bool { deferred.isHashFound }

    /// Restarts the running barrier, because the keys or the map that it relied on have changed.
    func startOver() {
        takeBack()
        guard lateAnswer(since: openedAt) == nil else {
            return giveUp(.keepsChanging)
        }
        proceed()
    }

    /// Fails the deferred command.
    func giveUp(_ error: DatabaseError) {
        deferred.discard()
        deferred.resetAttempts()
        reject(error)
        proceed()
    }

    /// Within EXEC the whole transaction fails, since an outage must not commit only a part of it.
    private func failWithoutWaiting(_ error: DatabaseError) {
        if transaction.isPlanning { endTransaction(error) } else { reply(error) }
    }

    /// Waits for a table to be created, then executes the command again. `isHash`: it is made of an
    /// inline hash.
    func awaitTable(_ command: ParsedCommand, _ name: Bytes, isHash: Bool = false) {
        // What is a hash already only gets more room, and a database's table belongs to nobody.
        let wanted: TablePermissions =
            isHash || name.withUnsafeBytes(ClusterMap.isOfSystem) ? [] : .create
        guard wanted.isEmpty || name.withUnsafeBytes({ checkPermissions(wanted, on: $0) }) else {
            return
        }
        if let late = lateForControllers { return failWithoutWaiting(late) }
        guard deferred.attemptCreation(of: name) else {
            return failWithoutWaiting(
                DatabaseError(
                    .unavailable,
                    "the table was created, but this router does not see it yet; nothing applied, try again"
                ))
        }
        postpone(command, .waitingForTable)
        let objection: () -> DatabaseError? = { [weak self] in
            guard let self, mode == .waitingForTable else { return .inputEnded }
            var isDenied =
                !wanted.isEmpty && name.withUnsafeBytes { denial(of: wanted, on: $0) != nil }
            CommandReader.read(deferred.command) {
                if reauthorization.denial(of: $0) != nil { isDenied = true }
            }
            return isDenied ? .permissionWithdrawn : nil
        }
        router.ensureTable(name, isHash: isHash, unless: objection) { [weak self] error in
            guard let self, mode == .waitingForTable else { return }
            guard let error else { return proceed() }
            if error.code == .tableExists {
                if isHash, transaction.isOpen, evaluation.takesHashes,
                    let refusal = planDidMeetPagedHash()
                {
                    return giveUp(refusal)
                }
                // Nobody could look: the command is a part of EXEC, or another client was faster. Or that one had
                // asked for a table that is none of a hash. Or the hash has pages by now, which a lookup will show.
                deferred.learn(isHash: !isHash || !evaluation.takesHashes)
                return proceed()
            }
            if error.code == .tableNotFound {
                // The hash, of which this client or another wanted a table, was deleted or moved meanwhile.
                deferred.learn(isHash: false)
                // A busy key can lose this race repeatedly, so the deadline limits it instead of a count.
                if isHash, let since = deferred.waitingSince,
                    router.now - since < router.core.tuning.requestDeadline
                {
                    deferred.resetAttempts()
                    transaction.resetTableRequests(for: name)
                }
                return proceed()
            }
            // Whatever became of the table, the record was not written.
            let told = error.code == .refused ? error : failure(ofCreation: error)
            giveUp(
                told.code == .unknownOutcome
                    ? DatabaseError(
                        .unavailable, "cannot create the table for this write: \(error.message)")
                    : told)
        }
    }

    /// Executes the command again when its hash has become a table, or is known to stay as it is.
    func awaitGrowth(_ command: ParsedCommand) {
        postpone(command, .waitingForTable)
        router.grow(command.bytes(1)) { [weak self] in
            guard let self, mode == .waitingForTable else { return }
            deferred.learn(isHash: true)
            proceed()
        }
    }

    /// Executes the command again when the map is at least as new as now.
    func confirmMap(_ command: ParsedCommand, deletesData: Bool = false) {
        // Where there is a table of names, a name that is too long is refused when it is sent.
        do throws(DatabaseError) {
            if command.count > 1 { try command.checkRecordSize(at: 1) }
        } catch {
            return reply(error)
        }
        if let late = lateForControllers { return failWithoutWaiting(late) }
        router.statistics.unknownTables += 1
        postpone(command, .waitingForTable)
        confirmMap(deletesData: deletesData)
    }

    /// `claimant`: the table that has the name, if that is known.
    private func confirmMap(claimant: TableID = .none, deletesData: Bool = false) {
        let confirmed: (DatabaseError?) -> Void = { [weak self] error in
            guard let self, mode == .waitingForTable else { return }
            if let error {
                deadline.controllerDidTimeOut()
                giveUp(
                    DatabaseError(
                        .unavailable,
                        "cannot look up the table: no controller is available: \(error.message)"))
            } else if isAppearing(claimant) {
                awaitAppearance(of: claimant)
            } else {
                deferred.confirmMap()
                proceed()
            }
        }
        guard claimant == .none else { return router.ask(about: claimant, confirmed) }
        guard !deletesData else { return controllerRequests.confirmMapForFlush(confirmed) }
        router.host.request(.confirmMap, for: nil, unless: nil, confirmed)
    }

    /// The table has its name, and cannot be used yet.
    func isAppearing(_ table: TableID) -> Bool {
        router.core.map.tables[table]?.state == .creating
    }

    /// Executes the command again when the table is no longer being made: what was an inline hash
    /// is in it already, and must not seem missing.
    private func awaitAppearance(of table: TableID) {
        guard isAppearing(table) else { return proceed() }
        guard lateAnswer(since: openedAt) == nil else { return giveUp(.conversionPending) }
        router.host.schedule(after: CommandReplay.tablePollInterval) { [weak self] in
            guard let self, mode == .waitingForTable else { return }
            awaitAppearance(of: table)
        }
    }

    func nameLookDidEnd(_ slot: UInt32, _ answer: OperationAnswer) {
        let claimant = answer.claimant
        let kind = (try? answer.storedValue())?.kind
        let error =
            answer.databaseError
            ?? (answer.isFound && ![.hash, .pagedHash, .table].contains(kind) ? .wrongKind : nil)
        // Without an error the command has a slot of its own when it is executed again.
        finish(slot) { writer in
            if let error { writer.error(error) }
        }
        // The map has the table by now, or a controller does.
        if let claimant { return confirmMap(claimant: claimant) }
        if error != nil {
            deferred.discard()
        } else if answer.isFound {
            deferred.learn(isHash: true)
            if kind == .pagedHash { deferred.requireEvaluation() }
        } else {
            deferred.confirmMap()
        }
        proceed()
    }

    // MARK: Time

    /// The timeout error for a command that needs something unreachable since `outage`; nil while time is left.
    func lateAnswer(since outage: Instant?) -> DatabaseError? {
        guard let outage,
            deadline.hasPassed(router.core.tuning.requestDeadline, since: outage, now: router.now)
        else { return nil }
        return DatabaseError(
            .deadlineExceeded,
            "the command timed out while queued behind others on its connection; nothing was applied"
        )
    }

    /// The same for a command that would ask a controller.
    var lateForControllers: DatabaseError? {
        lateAnswer(
            since: deadline.hasControllerTimedOut
                ? deadline.arrivedAt : router.host.controllersSilentSince)
    }

    /// What the client is told of a request to a controller that has failed.
    func failure(ofRequest error: DatabaseError) -> DatabaseError {
        if [.unknownOutcome, .deadlineExceeded].contains(error.code) {
            deadline.controllerDidTimeOut()
        }
        return Self.refusal(error)
    }

    /// A table that is not found when it is made was dropped meanwhile: the command is right, and may come again.
    func failure(ofCreation error: DatabaseError) -> DatabaseError {
        error.code == .tableNotFound
            ? DatabaseError(.overloaded, error.message) : failure(ofRequest: error)
    }
}

extension DatabaseError {
    static let keepsChanging = DatabaseError(
        .unavailable,
        "the keys or tables of the command keep changing concurrently; nothing was applied")
}
