// How a controller becomes active, and how it resigns.

import KVBase
import ShardCore

extension Controller {
    enum Standing: Sendable {
        case candidate(Candidacy)
        case takingOver
        case acting(since: Instant)
        case resigned
    }

    /// The state needed to become the active controller.
    struct Candidacy: Sendable {
        var lease: LeaseID
        /// The store was empty.
        var isFounding: Bool
        var actingBefore: (holder: String, revision: Revision)?
    }

    public var isActing: Bool { if case .acting = standing { true } else { false } }
    public var hasResigned: Bool { if case .resigned = standing { true } else { false } }
    /// When this controller became active, or `.origin` if it is not active.
    var actingSince: Instant { if case .acting(let since) = standing { since } else { .origin } }

    mutating func takeOver(into effects: inout ControllerEffects) {
        guard case .candidate(let candidacy) = standing else {
            preconditionFailure("internal error: the controller was activated twice")
        }
        if let before = candidacy.actingBefore, before.holder != settings.name {
            effects.append(.standBy(holder: before.holder))
            return
        }
        standing = .takingOver
        let taken =
            candidacy.isFounding
            ? rise.founded(in: term.next()) : rise.passed(from: term, to: term.next())
        term = term.next()
        var transaction = MetadataTransaction()
        transaction.changes = rise.changes(to: taken, version: settings.version)
        rise = taken
        transaction.comparisons = [
            .init(key: StoreKey.term, modRevision: termRevision),
            .init(key: StoreKey.acting, modRevision: candidacy.actingBefore?.revision ?? .none),
        ]
        if candidacy.isFounding {
            transaction.comparisons.append(.init(key: StoreKey.cluster, modRevision: .none))
            transaction.put(StoreKey.cluster) { $0.write(cluster) }
            transaction.put(ids)
        }
        transaction.put(StoreKey.term) {
            $0.write(term)
            $0.write(settings.name)
        }
        transaction.changes.append(
            .put(key: StoreKey.acting, value: Bytes(settings.name.utf8), lease: candidacy.lease))
        outbox.store(
            transaction, then: .takenOver, decision: log.newest, into: &effects)
    }

    mutating func tookOver(now: Instant, into effects: inout ControllerEffects) {
        standing = .acting(since: now)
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
        effects.append(.acting(term))
        decide(
            "became the active controller in term \(term) for cluster \(hex(cluster)): "
                + "\(settings.name)",
            event: .plain(.controllerActive), kind: .daemon,
            now: now, into: &effects)
    }

    mutating func resign(_ error: DatabaseError, into effects: inout ControllerEffects) {
        standing = .resigned
        let waiters =
            tables.procedures.elements.flatMap { $0.waiters + $0.dropWaiters }
            + tables.parked.map(\.waiter) + tables.lingering.waiters
        let requests = operations.elements.flatMap { operation in
            operation.requests + operation.cancellations + operation.pauses.map(\.request)
        }
        flushes.abandon(notActing, &outbox)
        outbox.dismiss(waiters.map(\.request), requests, notActing, into: &effects)
        for request in desk.requests {
            effects.append(.securityAnswer(request, .failure(notActing)))
        }
        effects.append(.resign(error))
    }

    var notActing: DatabaseError {
        DatabaseError(.unavailable, "this controller is not the active controller; retry")
    }
}
