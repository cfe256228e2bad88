// Telling groups what a step of an operation on shards asks for, and what their answers mean.

import KVBase
import ShardCore

extension Controller {
    /// The live leader of a group, when it serves.
    func serving(_ group: GroupID) -> NodeID? {
        guard let status = groups[group], status.hasLeader, status.isServing,
            nodes[status.leader.node]?.isLive == true
        else { return nil }
        return status.leader.node
    }

    /// Whether the group can change its replicas: it has a serving leader, or most of its owners where none is wanted.
    public func serves(_ group: GroupStatus) -> Bool {
        guard !group.record.isLed else { return group.hasLeader && group.isServing }
        let places = group.record.placements
        return places.indices.count { index in
            group.createdMask & (1 << index) != 0 && nodes[places[index].node]?.isLive == true
        } > places.count / 2
    }

    public func lackOfService(_ group: GroupStatus) -> String {
        "group \(group.record.id) has "
            + (group.record.isLed ? "no serving leader" : "too few live replicas")
    }

    /// Sends the command of a step when it is due. `isUrgent`: clients wait.
    mutating func tell(
        _ status: OperationStatus, _ group: GroupID, _ shardCommand: ShardCommand,
        isUrgent: Bool = false, now: Instant
    ) {
        guard now >= status.sendAgainAt else { return }
        let id = status.record.id
        guard let leader = serving(group) else {
            return operations.note("group \(group) has no serving leader", of: id)
        }
        guard !operations.awaitsReconciliation(group) else {
            return operations.note(
                "group \(group) may hold outdated shards after a quorum recovery", of: id)
        }
        let sent = outbox.command(leader, .shard(group, shardCommand), .operation(id))
        let again = now + (isUrgent ? settings.commandRetryDelay * 4 : settings.commandTimeout)
        operations.update(id) { status in
            status.command = sent
            status.sendAgainAt = again
            status.mayHaveSent = true
            status.shardCommands.append(sent)
            // A few of the same kind may be under way; any success counts.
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

    mutating func shardsOutcome(
        _ status: OperationStatus, _ outcome: CommandOutcome, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = status.record.id
        guard status.shardCommands.contains(outcome.id) else { return }
        guard let error = outcome.error else {
            operations.update(id) { status in
                if status.move == nil { status.isConfirmed = true }
                status.move?.commandSucceeded(outcome)
                status.note = ""
            }
            return pump(id, now: now, into: &effects)
        }
        // What an older one met with says nothing about the newest.
        guard status.command == outcome.id else { return }
        let delay =
            isPassing(error) ? settings.commandRetryDelay : settings.commandRetryDelay * 4
        operations.update(id) { status in
            status.command = 0
            status.note = error.message
            status.sendAgainAt = now + delay
        }
        guard !status.isStoring, !isPassing(error) else { return }
        refused(status, error, now: now, into: &effects)
    }

    /// The command was not decided on: the same one may succeed a moment later.
    private func isPassing(_ error: DatabaseError) -> Bool {
        error.code != .refused && error.code != .fenced && error.code != .tooLarge
    }

    /// A group's log refused the command of a step.
    private mutating func refused(
        _ status: OperationStatus, _ error: DatabaseError, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard record.step == .splitting else {
            return moveRefused(status, error, now: now, into: &effects)
        }
        guard error.code != .fenced else { return }
        finish(
            OperationChange(record: record), as: record.isCancelled ? .cancelled : .failed,
            "the split was refused: \(error.message)", now: now, into: &effects)
    }

    /// A group has another leader, or it began to serve: operations that wait for it go on at once.
    mutating func touchMoves(of group: GroupID) {
        for status in operations.open {
            // A new leader knows of no pause.
            operations.update(status.record.id) { $0.holdAgainAt = .origin }
            guard let work = status.record.work,
                work.source == group || work.target == group
                    || shards[work.shard]?.group == group
            else { continue }
            operations.update(status.record.id) { $0.sendAgainAt = .origin }
            operations.wake(status.record.id)
        }
    }

    // MARK: Shards

    /// Takes stored shards into what is known, and shows them.
    mutating func take(_ changed: [Shard], removed: [Shard], now: Instant) {
        loads.follow(changed, in: shards, now: now)
        shards.change(changed, removed: removed)
        for shard in removed {
            loads.forget(shard.id)
            outbox.publish(.shardRemoved(shard.id, shard.table))
        }
        for shard in changed { outbox.publish(.shard(shard)) }
    }
}

extension Placement {
    /// For operations that replace no replica.
    static let nowhere = Placement(replica: .none, node: .none, disk: 0)

    func sharesDisk(with other: Placement) -> Bool { node == other.node && disk == other.disk }
}
