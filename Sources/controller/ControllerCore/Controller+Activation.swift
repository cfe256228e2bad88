// How a controller becomes active, and how it resigns.

import KVBase
import SecurityCore
import ShardCore

extension Controller {
    enum Phase: Sendable {
        case candidate(Candidacy)
        case takingOver
        case active(since: Instant)
        case resigned
    }

    /// The state needed to become the active controller.
    struct Candidacy: Sendable {
        var lease: LeaseID
        /// Nil if the store already holds a cluster.
        var newCluster: NewCluster?
        var activeBefore: (holder: String, revision: Revision)?
    }

    public var isActive: Bool { if case .active = phase { true } else { false } }
    public var hasResigned: Bool { if case .resigned = phase { true } else { false } }
    /// When this controller became active, or `.origin` if it is not active.
    var activeSince: Instant { if case .active(let since) = phase { since } else { .origin } }

    mutating func takeOver(into effects: inout ControllerEffects) {
        guard case .candidate(let candidacy) = phase else {
            preconditionFailure("internal error: the controller was activated twice")
        }
        if let before = candidacy.activeBefore, before.holder != settings.name {
            effects.append(.standBy(holder: before.holder))
            return
        }
        phase = .takingOver
        let taken =
            candidacy.newCluster.map { FormatUpgrade(formatVersion: $0.formatVersion) }
            ?? formatUpgrade.passed(from: term, to: term.next())
        term = term.next()
        var transaction = MetadataTransaction()
        transaction.changes = formatUpgrade.changes(to: taken, version: settings.version)
        formatUpgrade = taken
        transaction.comparisons = [
            .init(key: StoreKey.term, modRevision: termRevision),
            .init(
                key: StoreKey.activeController,
                modRevision: candidacy.activeBefore?.revision ?? .none),
        ]
        if let newCluster = candidacy.newCluster {
            transaction.comparisons.append(.init(key: StoreKey.cluster, modRevision: .none))
            transaction.put(StoreKey.cluster) { $0.write(cluster) }
            transaction.put(ids)
            if newCluster.security.number > 0, formatVersion >= .authentication {
                security.adopt(newCluster.security)
                transaction.changes += security.takeChanges()
            }
        }
        transaction.put(StoreKey.term) {
            $0.write(term)
            $0.write(settings.name)
        }
        transaction.changes.append(
            .put(
                key: StoreKey.activeController, value: Bytes(settings.name.utf8),
                lease: candidacy.lease))
        outbox.store(
            transaction, then: .takenOver, decision: log.newest, into: &effects)
    }

    mutating func tookOver(now: Instant, into effects: inout ControllerEffects) {
        phase = .active(since: now)
        termRevision = revision
        outbox.beginMap(term: term)
        for group in groups.elements {
            groups.update(group.record.id) { $0.leaderlessSince = now }
            groups.attend(group.record.id)
        }
        for node in nodes.elements {
            nodes.update(node.record.id) { $0.lastHeard = now }
        }
        for operation in operations.open { operations.rest(operation.record.id, now: now) }
        for procedure in tables.procedures.elements { tables.wake(procedure.table.id) }
        for objection in ignoredSettings {
            decide(objection, event: .plain(.settingIgnored), now: now, into: &effects)
        }
        effects.append(.active(term))
        decide(
            "became the active controller in term \(term) for cluster \(hex(cluster)): "
                + "\(settings.name)",
            event: .plain(.controllerActive), kind: .daemon,
            now: now, into: &effects)
    }

    mutating func resign(_ error: DatabaseError, into effects: inout ControllerEffects) {
        phase = .resigned
        let waiters =
            tables.procedures.elements.flatMap { $0.waiters + $0.dropWaiters }
            + tables.parked.map(\.waiter) + tables.lingering.waiters
        let requests = operations.elements.flatMap { operation in
            operation.requests + operation.cancellations + operation.pauses.map(\.request)
        }
        flushes.abandon(notActing, &outbox)
        outbox.dismiss(waiters.map(\.request), requests, notActing, into: &effects)
        for request in securityWork.requests {
            effects.append(.securityResponse(request, .failure(notActing)))
        }
        effects.append(.resign(error))
    }

    var notActing: DatabaseError {
        DatabaseError(.unavailable, "this controller is not the active controller; retry")
    }
}
