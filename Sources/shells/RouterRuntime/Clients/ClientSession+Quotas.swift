// Which quotas apply to a command. It is admitted once, before it has any effect, and charged as it runs.

import KVBase
import RESP
import RouterCore
import SecurityCore
import ShardCore

/// The operations of an EXEC. They travel as one request, but each counts against its own table.
struct TransactionCharges {
    /// In the order of the plan.
    var operations: [(table: TableID, bytes: Int)] = []
    /// EXEC may be planned and sent again, as during a split.
    var isCharged = false
}

extension CommandSpec {
    /// Whether it reads or writes records.
    fileprivate var isSubjectToQuotas: Bool {
        id.isWalk || keyPosition > 0 && id.operationClass != .table && id != .kvDescribe
    }
}

extension ClientSession {
    // MARK: Admission

    /// False if the command was refused or postponed. A transaction is admitted or discarded as a whole, at EXEC.
    func passesQuotas(_ command: ParsedCommand) -> Bool {
        var subjects: [QuotaSubject] = []
        if transaction == nil {
            subjects = quotaSubjects(of: command)
        } else if command.count == 1, command.argument(0, is: "EXEC"), !transaction!.isRefused {
            CommandReader.read(transaction!.commands) { subjects += quotaSubjects(of: $0) }
        }
        for subject in subjects {
            guard let refusal = router.quotas.refusal(for: subject, now: router.now) else {
                continue
            }
            if transaction != nil { forgetTransaction() }
            reply(refusal)
            return false
        }
        // A connection waits only for its own replies, so a stalled shard cannot block other clients.
        guard !ring.isEmpty,
            subjects.contains(where: { router.quotas.isFullyReserved($0, now: router.now) })
        else { return true }
        isAwaitingAdmission = true
        postpone(command, .waitingForEarlier)
        return false
    }

    /// Empty for a malformed or forbidden command, which gets its own, permanent error.
    private func quotaSubjects(of command: ParsedCommand) -> [QuotaSubject] {
        guard let account, let spec = CommandTable.find(command), spec.isSubjectToQuotas,
            spec.accepts(command.count)
        else { return [] }
        let positions = spec.keyPositions(in: command.count) ?? []
        guard
            isFree
                || positions.enumerated().allSatisfy({
                    account.rights.cover(spec.rights(onName: $0), on: command[$1])
                })
        else { return [] }
        var subjects = [QuotaSubject(.user, account.name)]
        // SCAN and its like name no key.
        var usesPlainKeys = positions.isEmpty
        for position in positions {
            if !isTable(command[position]) { usesPlainKeys = true }
            // Also without such a table: a write would recreate a dropped one.
            guard Limits.isValidTableName(command[position]) else { continue }
            subjects.append(QuotaSubject(.table, command.text(position)))
        }
        if usesPlainKeys { subjects.append(QuotaSubject(.table, Table.ofNames)) }
        return subjects
    }

    // MARK: Charging

    /// Charges an operation of `slot`, or its response.
    func chargeQuotas(requests: UInt64 = 0, bytes: Int, slot: UInt32) {
        guard ring[slot].kind != CommandID.exec.rawValue else { return }
        chargeQuotas(requests, bytes, ring[slot].table)
    }

    func chargeQuotasForTransaction() {
        guard let charges = transaction?.charges, !charges.isCharged else { return }
        transaction!.charges.isCharged = true
        for (table, bytes) in charges.operations { chargeQuotas(1, bytes, table) }
    }

    func chargeQuotas(forTransaction answers: [OperationAnswer]) {
        for (operation, answer) in zip(transaction!.charges.operations, answers) {
            chargeQuotas(0, answer.payload.count, operation.table)
        }
    }

    private func chargeQuotas(_ requests: UInt64, _ bytes: Int, _ table: TableID) {
        let cost = QuotaAmounts(requests: requests, bytes: UInt64(bytes))
        router.quotas.charge(cost, to: QuotaSubject(.user, userName), now: router.now)
        guard let name = router.core.map.tables[table]?.name else { return }
        router.quotas.charge(cost, to: QuotaSubject(.table, name), now: router.now)
    }
}
