// Transactions that are being stored, and what follows once they are durable.

import KVBase
import ShardCore

extension Controller {
    /// Stores a transaction under this controller's term, together with what was decided in this step.
    mutating func store(
        _ transaction: MetadataTransaction, then continuation: Outbox.Continuation,
        into effects: inout ControllerEffects
    ) {
        precondition(isActive)
        var fenced = transaction
        log.write(into: &fenced)
        fenced.comparisons.append(.init(key: StoreKey.term, modRevision: termRevision))
        outbox.store(fenced, then: continuation, decision: log.newest, into: &effects)
    }

    mutating func stored(
        _ ticket: StoreTicket, at revision: Revision, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let (continuation, decision) = outbox.stored(ticket)
        log.recordStored(decision)
        self.revision = max(self.revision, revision)
        switch continuation {
        case .takenOver: tookOver(now: now, into: &effects)
        case .admission(let admission): admitted(admission, now: now, into: &effects)
        case .groupsFormed(let records): formed(records, now: now)
        case .groupChanged(let record): changed(record)
        case .nominated(let list): nominated(list, now: now)
        case .table(let id): tableStored(id, now: now, into: &effects)
        case .operation(let change): operationStored(change, now: now, into: &effects)
        case .released(let node, let request, let operation):
            nodes.update(node) { $0.isHeld = false }
            outbox.respond(request, .success(operation))
        case .configured(let settings, let request):
            configurationStored(settings, request, into: &effects)
        case .api(let tokens, let request):
            api.tokens.didStore(tokens)
            outbox.respond(request, .success(.none))
        case .quotas(let stored, let request):
            quotas.didStore(stored)
            outbox.respond(request, .success(.none))
        case .response(let request): outbox.respond(request, .success(.none))
        case .nodeChanged(let change, let request): nodeChanged(change, request, into: &effects)
        case .dissolved(let group, let replicas, let leader):
            dissolved(group, replicas, leader: leader, now: now)
        case .formatUpgrade(let next, let request):
            formatUpgradeStored(next, request, now: now, into: &effects)
        case .security: securityStored(now: now, into: &effects)
        case .hintReplicas(let group, let changed, let retired):
            takeOver(placementsOf: group, now: now)
            keep(changed)
            if let retired { pendingDeletions.keep(retired) }
        case .numbered(let number, let request): effects.append(.number(request, number))
        case .letGo(let replicas, let request):
            for replica in replicas { pendingDeletions.keep(replica) }
            outbox.respond(request, .success(.none))
        case .nothing: break
        }
    }
}
