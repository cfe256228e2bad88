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

    /// True after an error reply. A transaction is admitted or discarded as a whole, at EXEC.
    func refusesOverQuota(_ command: ParsedCommand) -> Bool {
        var refusal: DatabaseError?
        if transaction == nil {
            refusal = quotaRefusal(of: command)
        } else if command.count == 1, command.argument(0, is: "EXEC") {
            CommandReader.read(transaction!.commands) { refusal = refusal ?? quotaRefusal(of: $0) }
            if refusal != nil { forgetTransaction() }
        }
        guard let refusal else { return false }
        reply(refusal)
        return true
    }

    /// Nil also for a malformed or forbidden command, which gets its own, permanent error.
    private func quotaRefusal(of command: ParsedCommand) -> DatabaseError? {
        guard let account, let spec = CommandTable.find(command), spec.isSubjectToQuotas,
            spec.accepts(command.count)
        else { return nil }
        let positions = spec.keyPositions(in: command.count) ?? []
        guard
            isFree
                || positions.enumerated().allSatisfy({
                    account.rights.cover(spec.rights(onName: $0), on: command[$1])
                })
        else { return nil }
        func refusal(_ kind: QuotaSubject.Kind, _ name: String) -> DatabaseError? {
            router.quotas.refusal(for: QuotaSubject(kind, name), now: router.now)
        }
        if let error = refusal(.user, account.name) { return error }
        // SCAN and its like name no key.
        var usesPlainKeys = positions.isEmpty
        for position in positions {
            if !isTable(command[position]) { usesPlainKeys = true }
            // Also without such a table: a write would recreate a dropped one.
            guard Limits.isValidTableName(command[position]) else { continue }
            if let error = refusal(.table, command.text(position)) { return error }
        }
        return usesPlainKeys ? refusal(.table, Table.ofNames) : nil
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
        guard requests > 0 || bytes > 0 else { return }
        let cost = QuotaAmounts(requests: requests, bytes: UInt64(bytes))
        router.quotas.charge(cost, to: QuotaSubject(.user, userName), now: router.now)
        guard let name = router.core.map.tables[table]?.name else { return }
        router.quotas.charge(cost, to: QuotaSubject(.table, name), now: router.now)
    }
}
