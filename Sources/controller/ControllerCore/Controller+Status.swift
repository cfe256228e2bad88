// What the runtime and the reports can read of the controller's parts.

import BalanceCore
import GrayFailures
import KVBase
import SecurityCore
import ShardCore

extension Controller {
    public var cluster: UInt64 { records.clusterID }
    public var isActive: Bool { outbox.isActive }
    public var hasResigned: Bool { activation.hasResigned }
    /// The term in which this controller is active.
    public var term: Term { outbox.term }
    /// The newest revision of the metadata store that this controller knows of.
    public var revision: Revision { outbox.revision }
    public var network: NetworkDiagnosis { grayFailures.network }
    /// When the upgrade finalizes automatically, in Unix milliseconds. Nil unless it is waiting.
    public var finalizesAt: UInt64? { upgrader.finalizesAt(records) }

    /// Returns the request equivalent to the proposed operation `id`, so that a dry run of it shows what applying the
    /// proposal would do now.
    public func proposed(_ id: OperationID) throws(DatabaseError) -> OperationRequest {
        try ProposalReview.request(id, records)
    }

    // MARK: Counters since the start

    public var nominationCount: UInt64 { leaders.nominationCount }
    public var leaderChangeCount: UInt64 { leaders.leaderChangeCount }
    public var heartbeatCount: UInt64 { liveness.heartbeatCount }
    public var heartbeatsIgnoredCount: UInt64 { liveness.heartbeatsIgnoredCount }

    /// Returns how many of the balancer's load predictions got this verdict under this controller.
    public func checkCount(_ verdict: DecisionCheck.Verdict) -> UInt64 {
        outbox.log.verdicts[verdict] ?? 0
    }

    // MARK: Logs

    /// The durable entries of the decision log. Only these may be shown, because the number of an entry that is not
    /// durable yet can be reused.
    public var storedDecisions: ArraySlice<Decision> { outbox.log.stored }
    public var auditHead: AuditHead { outbox.log.auditHead }

    // MARK: Security

    public var security: Security { authority.security }
    public var securityMembers: [SecurityMember] { authority.members }
    public func isCARotationOverdue(now: Instant) -> Bool {
        authority.isCARotationOverdue(now: now)
    }

    public func rivals(now: Instant) -> [(identity: Identity, address: String)] {
        authority.rivals(now: now)
    }

    /// Returns whether the user or table that a quota limits exists.
    public func exists(_ subject: QuotaSubject) -> Bool {
        let name = subject.name
        return switch subject.kind {
        case .user: name == User.defaultName || security.state.user(named: name) != nil
        case .table: DatabaseID(tableName: name) != nil || records.tables.id(named: name) != nil
        }
    }

    // MARK: The cluster map

    /// The map revision that an up-to-date subscriber has.
    public var mapRevision: Revision { outbox.map.revision }

    /// Returns the updates that a subscriber at `known` missed, or nil if it needs the whole map.
    /// An update may exceed one frame; see `MapUpdate.pieces`.
    public func mapSteps(since known: Revision) -> [MapUpdate]? { outbox.map.updates(since: known) }

    /// Passes the whole cluster map to `take`, as a series of updates that each fit into one network frame.
    public func wholeMap(_ scope: MapScope = .whole, _ take: (MapUpdate) -> Void) {
        records.wholeMap(scope, at: mapRevision, take)
    }

    /// Returns the updates that bring a subscriber of the cluster map from revision `known` up to date: none, the
    /// updates that it missed, or the whole map split into frame-sized updates.
    public func mapUpdates(since known: Revision) -> [MapUpdate] {
        if let steps = mapSteps(since: known) { return steps }
        var pieces: [MapUpdate] = []
        wholeMap { pieces.append($0) }
        return pieces
    }
}
