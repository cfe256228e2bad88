// Sends the command of an operation's step, repeats it, and delivers its outcome to the machine.

import KVBase
import ShardCore

extension Controller {
    mutating func operationOutcome(
        _ id: OperationID, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        guard let status = operations[id] else { return }
        if status.record.work == nil {
            nodeCommandEnded(status, outcome, now: now, into: &effects)
        } else {
            shardCommandEnded(status, outcome, now: now, into: &effects)
        }
    }

    // MARK: Commands to a node

    /// Only the newest command of a step counts.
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

    private mutating func nodeCommandEnded(
        _ status: OperationStatus, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard status.command == outcome.id else { return }
        operations.update(id) { status in
            status.command = 0
            status.note = outcome.error?.message ?? ""
            if outcome.error == nil {
                status.isConfirmed = true
            } else {
                status.sendAgainAt = now + settings.commandRetryDelay * 4
            }
        }
        if let error = outcome.error {
            run(id, now: now, into: &effects) {
                $0.commandRefused(error, $1.record, in: $2, now: now)
            }
        }
        advanceOperation(id, now: now, into: &effects)
    }

    // MARK: Commands to a group's log

    /// Sends the command to the group's leader if it is due. Clients are waiting for an urgent one.
    mutating func sendToLeader(
        _ status: OperationStatus, _ group: GroupID, _ shardCommand: ShardCommand,
        isUrgent: Bool = false, now: Instant
    ) {
        guard now >= status.sendAgainAt else { return }
        let id = status.record.id
        guard let leader = serving(group) else {
            return operations.setNote("group \(group) has no serving leader", of: id)
        }
        guard !operations.awaitsReconciliation(group) else {
            return operations.setNote(
                "group \(group) may hold outdated shards after a quorum recovery", of: id)
        }
        let sent = outbox.command(leader, .shard(group, shardCommand), .operation(id))
        let again = now + (isUrgent ? settings.commandRetryDelay * 4 : settings.commandTimeout)
        operations.update(id) { status in
            status.command = sent
            status.sendAgainAt = again
            status.mayHaveSent = true
            status.shardCommands.append(sent)
            // A few repetitions may be in flight, and the success of any of them counts.
            if status.shardCommands.count > 8 {
                outbox.forget(status.shardCommands.removeFirst())
            }
        }
    }

    /// Ignores the outcomes of the shard commands sent so far, and allows the next one at once.
    mutating func discardCommands(of id: OperationID) {
        operations.update(id) { status in
            for command in status.shardCommands { outbox.forget(command) }
            status.shardCommands = []
            status.command = 0
            status.sendAgainAt = .origin
            status.isConfirmed = false
            status.note = ""
        }
    }

    private mutating func shardCommandEnded(
        _ status: OperationStatus, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard status.shardCommands.contains(outcome.id) else { return }
        guard let error = outcome.error else {
            operations.update(id) { status in
                status.isConfirmed = true
                status.machine?.commandSucceeded(outcome)
                status.note = ""
            }
            return advanceOperation(id, now: now, into: &effects)
        }
        // The failure of an older repetition says nothing about the newest.
        guard status.command == outcome.id else { return }
        // After any other error the log has not decided, and the same command may succeed a moment later.
        let isRefused = [.refused, .fenced, .tooLarge].contains(error.code)
        operations.update(id) { status in
            status.command = 0
            status.note = error.message
            status.sendAgainAt = now + settings.commandRetryDelay * (isRefused ? 4 : 1)
        }
        guard isRefused, !status.isStoring else { return }
        run(id, now: now, into: &effects) { $0.commandRefused(error, $1.record, in: $2, now: now) }
    }

    /// Pauses the leader's copy of the shard, and cancels the digests of all live replicas.
    mutating func holdOnAllReplicas(_ shard: ShardID, of group: GroupID) {
        for placement in groups[group]?.record.placements ?? [] where isLive(node: placement.node) {
            _ = outbox.command(placement.node, .holdCopy(group, shard), .hold)
        }
    }

    /// Lets the operations that wait for a group continue at once, because its leader has changed or begun to serve.
    mutating func wakeOperations(on group: GroupID) {
        for status in operations.open {
            // A new leader does not know that a copy is paused.
            operations.update(status.record.id) { $0.holdAgainAt = .origin }
            guard let work = status.record.work,
                work.source == group || work.target == group
                    || shards[work.shard]?.group == group
            else { continue }
            operations.update(status.record.id) { $0.sendAgainAt = .origin }
            operations.wake(status.record.id)
        }
    }
}
