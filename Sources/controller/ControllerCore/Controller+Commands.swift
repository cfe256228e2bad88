// The outcomes of commands to nodes.

import KVBase
import ShardCore

extension Controller {
    mutating func observe(
        _ outcomes: [CommandOutcome], on connection: ConnectionID, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard isActive, let node = nodes.id(on: connection) else { return }
        for outcome in outcomes where outcome.controllerTerm == term {
            guard let target = outbox.target(of: outcome) else { continue }
            switch target {
            case .createReplica(let group, let replica):
                replicaOutcome(group, replica, node, outcome.error, now: now, into: &effects)
            case .nominate(let group, let term):
                nominationOutcome(group, term, outcome.error, now: now)
            case .transfer(let group):
                if outcome.error != nil { leaderTransfers.fail(group, now: now) }
            case .shard(let table, let shard):
                shardOutcome(table, shard, outcome, now: now, into: &effects)
            case .owner(let shard, let replica):
                ownerOutcome(shard, replica, outcome, now: now, into: &effects)
            case .name(let table, let named):
                nameOutcome(table, named, outcome, now: now, into: &effects)
            case .operation(let id):
                operationOutcome(id, outcome, now: now, into: &effects)
            case .handoverCheck(let id): diskChecked(on: node, for: id, outcome)
            case .subject(let subject, let id):
                deliver(outcome, about: subject, to: id, now: now, into: &effects)
            case .source(let target): restoreSources.observe(outcome, of: target)
            case .removal(let replica):
                removalOutcome(replica, outcome.error, now: now, into: &effects)
            case .former(let id):
                formerOutcome(id, outcome, now: now, into: &effects)
            case .flush: flushes.observe(outcome, &outbox)
            case .hold, .stray: break
            }
        }
    }
}
