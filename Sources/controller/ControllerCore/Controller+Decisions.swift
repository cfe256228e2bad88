// Saying what was decided, and noting what operators ask for.

import BalanceCore
import KVBase
import ShardCore

extension Controller {
    /// Only durable decisions may be shown, since the numbers of the others can be reused.
    public var storedDecisions: ArraySlice<Decision> { log.stored }

    public var auditHead: AuditHead { log.auditHead }

    /// Bytes that decisions about load may copy per hour.
    public var balanceBudget: UInt64 { runtime[.balanceBudget] }

    /// How many predictions this controller has checked with that verdict.
    public func checkCount(_ verdict: DecisionCheck.Verdict) -> UInt64 {
        log.verdicts[verdict] ?? 0
    }

    /// Records a decision in the log. It is stored with the next transaction, at the latest at the
    /// end of the step, so a change is never stored without its decision.
    ///
    /// `groups` lists all groups if there are several. `cause` defaults to the current command.
    /// `ago` is the event's age. `check` is stored as fields, or as text below format version 6.
    mutating func decide(
        _ text: String, event: ClusterEvent = .plain(.other),
        kind: Decision.Kind = .decision, nodes: [NodeID] = [],
        group: GroupID = .none, groups: [GroupID] = [], operation: OperationID = .none,
        shard: ShardID = .none, table: String? = nil, cause: UInt64 = 0, ago: Nanoseconds = .zero,
        check: DecisionCheck? = nil, links: EventLinks? = nil, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let fullText = check?.appended(to: text) ?? text
        effects.append(.decided(fullText))
        let clock = wallClock(now)
        var decision = Decision(
            number: log.next, at: clock - min(clock, ago.count / 1_000_000), nodes: nodes,
            group: group, operation: operation, shard: shard, text: text)
        if formatVersion >= .decisionOrigins {
            decision.kind = kind
            decision.groups = Array(groups.prefix(Self.groupsReportedMax))
            decision.table = table ?? tableName(shard, operation)
            decision.cause = cause == 0 ? log.command : cause
        }
        if formatVersion >= .typedEvents {
            decision.storedEvent = event
            decision.links = links
            decision.check = check
        } else {
            decision.text = fullText
        }
        if let check { log.count(check) }
        log.add(decision)
    }

    /// Logs an event with its own text, followed by `detail`.
    mutating func decide(
        _ event: ClusterEvent, detail: String = "", kind: Decision.Kind = .decision,
        nodes: [NodeID] = [], groups: [GroupID] = [], now: Instant,
        into effects: inout ControllerEffects
    ) {
        decide(
            event.text(at: formatVersion) + detail, event: event, kind: kind, nodes: nodes,
            groups: groups,
            now: now, into: &effects)
    }

    /// Bounds the groups listed in one entry, because a node may lead thousands.
    private static let groupsReportedMax = 1_000

    /// Returns the name of the table that a decision concerns, or an empty string.
    private func tableName(_ shard: ShardID, _ operation: OperationID) -> String {
        let record = operations[operation]?.record
        // A restored table is hidden at first, and a drill's copy stays hidden.
        if let restore = record?.restore { return restore.source }
        if let swap = record?.swap { return swap.first.name }
        let table = shards[shard]?.table ?? record?.work?.table
        return table.flatMap { tables[$0]?.name } ?? ""
    }

    /// Stores the decisions of this step that no other transaction included.
    mutating func storeDecisions(into effects: inout ControllerEffects) {
        guard isActive, log.hasNew else { return }
        store(MetadataTransaction(), then: .nothing, into: &effects)
    }

    /// Stores an audit entry before its command's changes, so every effective command is logged.
    mutating func audit(_ entry: AuditEntry, into effects: inout ControllerEffects) {
        guard isActive else { return }
        var transaction = MetadataTransaction()
        log.audit(entry, countMax: settings.auditEntriesMax, in: &transaction)
        store(transaction, then: .nothing, into: &effects)
    }

    /// Returns milliseconds since 1970, or 0 if the runtime has not supplied the wall clock yet.
    func wallClock(_ now: Instant) -> UInt64 {
        guard let clock else { return 0 }
        return clock.milliseconds + (now - clock.at).count / 1_000_000
    }
}
