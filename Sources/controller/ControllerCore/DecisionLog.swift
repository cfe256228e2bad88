// What was decided and noticed, as `kvctl cluster why` and `kvctl cluster events` read it, and where the audit log stands. Both are durable.

import BalanceCore
import KVBase
import ShardCore

struct DecisionLog: Sendable {
    /// Decisions kept; the oldest go first.
    private static let countMax = 5_000

    /// Stored, or on their way to the store; the newest last.
    private(set) var decisions: [Decision]
    /// The newest that is stored; 0 for none.
    private var storedNumber: UInt64
    /// Those that no transaction has taken along yet.
    private var new: [Decision] = []
    /// The entry of the audit log for which decisions are made now; 0 for none.
    var command: UInt64 = 0
    private(set) var auditHead: AuditHead
    /// Counts since this controller acts. For look-up only.
    private(set) var verdicts: [DecisionCheck.Verdict: UInt64] = [:]

    /// As the store has them.
    init(_ decisions: [Decision], _ auditHead: AuditHead) {
        self.decisions = decisions
        self.auditHead = auditHead
        storedNumber = decisions.last?.number ?? 0
    }

    /// The number of the next decision.
    var next: UInt64 { ((new.last ?? decisions.last)?.number ?? 0) + 1 }
    /// The newest decision that a transaction has taken along; 0 for none.
    var newest: UInt64 { decisions.last?.number ?? 0 }
    /// The oldest one that is kept; 0 for none.
    var oldest: UInt64 { decisions.first?.number ?? 0 }
    var hasNew: Bool { !new.isEmpty }
    var stored: ArraySlice<Decision> { decisions.prefix { $0.number <= storedNumber } }

    /// `decision` has the next number.
    mutating func add(_ decision: Decision) { new.append(decision) }

    mutating func count(_ check: DecisionCheck) {
        if check.verdict != .pending { verdicts[check.verdict, default: 0] += 1 }
    }

    mutating func noteStored(_ number: UInt64) { storedNumber = max(storedNumber, number) }

    /// The transaction takes along what is new.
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

    /// Puts an entry behind the others of the audit log, which keeps `countMax`.
    mutating func audit(
        _ entry: AuditEntry, countMax: UInt64, in transaction: inout MetadataTransaction
    ) {
        precondition(entry.number == auditHead.next && entry.previous == auditHead.seal)
        transaction.audit(entry, behind: &auditHead)
        while auditHead.next - auditHead.first > countMax {
            transaction.changes.append(.delete(key: StoreKey.audit(auditHead.first)))
            auditHead.first += 1
        }
        transaction.put(StoreKey.auditHead) { auditHead.encode(into: &$0) }
    }
}
