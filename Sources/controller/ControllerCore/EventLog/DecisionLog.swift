// The durable log that `kvctl cluster why` and `kvctl cluster events` read, and the head of the
// audit log.

import BalanceCore
import KVBase

struct DecisionLog: Sendable {
    /// The most decisions that are retained. The oldest are deleted first.
    private static let countMax = 5_000

    /// The decisions that are stored or being stored, oldest first.
    private(set) var decisions: [Decision]
    /// The number of the newest durable decision, or 0.
    private var storedNumber: UInt64
    /// The decisions that are not part of a transaction yet.
    private var new: [Decision] = []
    /// The audit log entry number of the operator command that is being handled, to which new decisions are attributed;
    /// 0 if there is none.
    var command: UInt64 = 0
    private(set) var auditHead: AuditHead
    /// How many of the balancer's predictions got each verdict since this controller became active.
    private(set) var verdicts: [DecisionCheck.Verdict: UInt64] = [:]

    /// Resumes from the stored decisions and audit head.
    init(_ decisions: [Decision], _ auditHead: AuditHead) {
        self.decisions = decisions
        self.auditHead = auditHead
        storedNumber = decisions.last?.number ?? 0
    }

    var next: UInt64 { ((new.last ?? decisions.last)?.number ?? 0) + 1 }
    /// The number of the newest decision that is part of a transaction, or 0.
    var newest: UInt64 { decisions.last?.number ?? 0 }
    /// The number of the oldest retained decision, or 0.
    var oldest: UInt64 { decisions.first?.number ?? 0 }
    var hasNew: Bool { !new.isEmpty }
    var stored: ArraySlice<Decision> { decisions.prefix { $0.number <= storedNumber } }

    /// Queues a decision for the next transaction. Its number must be `next`.
    mutating func add(_ decision: Decision) { new.append(decision) }

    mutating func count(_ check: DecisionCheck) {
        if check.verdict != .pending { verdicts[check.verdict, default: 0] += 1 }
    }

    mutating func recordStored(_ number: UInt64) { storedNumber = max(storedNumber, number) }

    /// Adds the queued decisions to `transaction`, along with the deletion of the oldest decisions beyond `countMax`.
    mutating func write(into transaction: inout MetadataTransaction) {
        for decision in new {
            transaction.put(StoreKey.decision(decision.number)) { decision.encode(into: &$0) }
        }
        decisions += new
        new.removeAll()
        let surplus = decisions.count - Self.countMax
        guard surplus > 0 else { return }
        for decision in decisions[..<surplus] {
            transaction.changes.append(.delete(key: StoreKey.decision(decision.number)))
        }
        decisions.removeFirst(surplus)
    }

    /// Appends an entry to the audit log, which retains `countMax` entries.
    mutating func audit(
        _ entry: AuditEntry, countMax: UInt64, in transaction: inout MetadataTransaction
    ) {
        precondition(entry.number == auditHead.next && entry.previous == auditHead.chainHash)
        transaction.audit(entry, behind: &auditHead)
        while auditHead.next - auditHead.first > countMax {
            transaction.changes.append(.delete(key: StoreKey.audit(auditHead.first)))
            auditHead.first += 1
        }
        transaction.put(StoreKey.auditHead) { auditHead.encode(into: &$0) }
    }
}
