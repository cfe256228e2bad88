// Driving operations: each goes as far as it can now, and its commands are repeated until their effect
// is seen. How they are asked for is in Controller+OperationRequests.swift, how their steps are stored in
// Controller+OperationSteps.swift; each kind has files of its own.

import KVBase
import ShardCore

extension Controller {
    /// What may be told of: a new operation that never reaches the store gives its id to another one.
    public var storedOperations: [OperationStatus] { operations.elements.filter(\.isStored) }

    public func storedOperation(_ id: OperationID) -> OperationStatus? {
        operations[id].flatMap { $0.isStored ? $0 : nil }
    }

    /// Takes an operation as far as it goes now.
    mutating func pump(
        _ id: OperationID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActing, let status = operations[id], !status.isStoring else { return }
        guard !status.record.isFinished else {
            let ended = DatabaseError(
                .refused, "operation \(id) has ended: \(status.record.step)")
            for request in status.cancellations + status.pauses.map(\.request) {
                outbox.answer(request, .failure(ended))
            }
            operations.update(id) { status in
                status.cancellations = []
                status.pauses = []
            }
            return
        }
        if !status.pauses.isEmpty { return storePause(status, now: now, into: &effects) }
        if !status.cancellations.isEmpty || operations.losesParent(status.record) {
            if let obstacle = obstacleToCancel(status) {
                for request in status.cancellations {
                    outbox.answer(request, .failure(obstacle))
                    decide(
                        "refused cancel of operation \(id): \(obstacle.message)",
                        event: .plain(.refused),
                        operation: id, now: now, into: &effects)
                }
                operations.update(id) { $0.cancellations = [] }
            } else {
                return startCancel(status, now: now, into: &effects)
            }
        }
        if status.machine != nil || status.record.makeMachine() != nil {
            guard !status.isProposed else { return }
            return run(id, now: now, into: &effects) { $0.advance($1, in: $2, now: now) }
        }
        switch status.record.kind {
        case .replaceReplica, .addReplica:
            guard !status.isProposed else { break }
            pumpReplacement(status, now: now, into: &effects)
        case .replaceNode, .drain: pumpNode(status, now: now, into: &effects)
        case .transfer: pumpTransfer(status, now: now, into: &effects)
        case .split, .move, .merge: pumpShards(status, now: now, into: &effects)
        default: break
        }
    }

    /// Sends a step's command; repeated until the step is seen to be done.
    mutating func send(
        _ id: OperationID, to node: NodeID, _ action: NodeCommand.Action, now: Instant
    ) {
        guard nodes[node]?.isLive == true else { return }
        let sent = outbox.command(node, action, .operation(id))
        operations.update(id) { status in
            outbox.forget(status.command)
            status.command = sent
            status.mayHaveSent = true
            status.sendAgainAt = now + settings.commandTimeout
        }
    }

    mutating func operationOutcome(
        _ id: OperationID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let status = operations[id] else { return }
        if status.record.work != nil {
            return shardsOutcome(status, outcome, now: now, into: &effects)
        }
        guard status.command == outcome.id else { return }
        let error = outcome.error
        operations.update(id) { status in
            status.command = 0
            if let error {
                status.note = error.message
                status.sendAgainAt = now + settings.commandRetryDelay * 4
            } else {
                status.isConfirmed = true
                status.note = ""
            }
        }
        if let error, status.record.step == .creating, error.code != .unavailable {
            return retarget(
                status.record, "\(name(status.record.new.node)) refused: \(error.message)",
                now: now, into: &effects)
        }
        pump(id, now: now, into: &effects)
    }
}
