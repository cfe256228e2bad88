import KVBase
import ShardCore

/// Sends the command of an operation's step, repeats it, and delivers its outcome to the machine.
enum StepCommands {
    static func commandEnded(
        _ id: OperationID, _ outcome: CommandOutcome, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        guard let status = cluster.operations[id] else { return }
        if status.record.work == nil {
            nodeCommandEnded(status, outcome, &cluster, &outbox)
        } else {
            shardCommandEnded(status, outcome, &cluster, &outbox)
        }
    }

    // MARK: Commands to a node

    /// Sends the step's command to a live node. The outcomes of the step's earlier commands are ignored.
    static func send(
        _ id: OperationID, to node: NodeID, _ action: NodeCommand.Action,
        _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard cluster.nodes[node]?.isLive == true else { return }
        let sent = outbox.command(node, action, .operation(id))
        cluster.operations.update(id) { status in
            outbox.forget(status.command)
            status.command = sent
            status.mayHaveSent = true
            status.sendAgainAt = cluster.now + cluster.settings.commandTimeout
        }
    }

    private static func nodeCommandEnded(
        _ status: OperationStatus, _ outcome: CommandOutcome, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let id = status.record.id
        guard status.command == outcome.id else { return }
        cluster.operations.update(id) { status in
            status.command = 0
            status.note = outcome.error?.message ?? ""
            if outcome.error == nil {
                status.isConfirmed = true
            } else {
                status.sendAgainAt = now + cluster.settings.commandRetryDelay * 4
            }
        }
        if let error = outcome.error {
            OperationRunner.run(id, &cluster, &outbox) {
                $0.commandRefused(error, $1.record, in: $2, now: now)
            }
        }
        OperationRunner.advance(id, &cluster, &outbox)
    }

    // MARK: Commands to a group's log

    /// Sends the command to the group's leader if it is due and the group is ready for it. An urgent command is
    /// repeated sooner, because clients are waiting.
    static func sendToLeader(
        _ status: OperationStatus, _ group: GroupID, _ shardCommand: ShardCommand,
        isUrgent: Bool = false, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        guard cluster.now >= status.sendAgainAt else { return }
        let id = status.record.id
        guard let leader = cluster.serving(group) else {
            return cluster.operations.setNote("group \(group) has no serving leader", of: id)
        }
        guard !cluster.operations.awaitsReconciliation(group) else {
            return cluster.operations.setNote(
                "group \(group) may hold outdated shards after a quorum recovery", of: id)
        }
        let sent = outbox.command(leader, .shard(group, shardCommand), .operation(id))
        let again =
            cluster.now
            + (isUrgent ? cluster.settings.commandRetryDelay * 4 : cluster.settings.commandTimeout)
        cluster.operations.update(id) { status in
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

    /// Ignores the outcomes of the shard commands sent so far, and allows the next command to be sent at once.
    static func discardCommands(
        of id: OperationID, _ cluster: inout ClusterRecords, _ outbox: inout Outbox
    ) {
        cluster.operations.update(id) { status in
            for command in status.shardCommands { outbox.forget(command) }
            status.shardCommands = []
            status.command = 0
            status.sendAgainAt = .origin
            status.isConfirmed = false
            status.note = ""
        }
    }

    private static func shardCommandEnded(
        _ status: OperationStatus, _ outcome: CommandOutcome, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let id = status.record.id
        guard status.shardCommands.contains(outcome.id) else { return }
        guard let error = outcome.error else {
            cluster.operations.update(id) { status in
                status.isConfirmed = true
                status.machine?.commandSucceeded(outcome)
                status.note = ""
            }
            return OperationRunner.advance(id, &cluster, &outbox)
        }
        // The source stores a large commit and has not fenced the shard, so no client waits for the handover yet.
        // A repair does, because it cannot change the members of either group meanwhile.
        if let work = status.record.work, work.isHandover, error == .locked(work.moving),
            !cluster.pendingRepairs.contains(where: {
                $0.group == work.source || $0.group == work.target
            })
        {
            cluster.operations.resetStallTimer(id, now: now)
        }
        // The failure of an older repetition says nothing about the newest.
        guard status.command == outcome.id else { return }
        // After any other error the log has not decided, and the same command may succeed a moment later.
        let isRefused = [.refused, .fenced, .tooLarge].contains(error.code)
        cluster.operations.update(id) { status in
            status.command = 0
            status.note = error.message
            status.sendAgainAt = now + cluster.settings.commandRetryDelay * (isRefused ? 4 : 1)
        }
        guard isRefused, !status.isStoring else { return }
        OperationRunner.run(id, &cluster, &outbox) {
            $0.commandRefused(error, $1.record, in: $2, now: now)
        }
    }

    /// Pauses the leader's copy of the shard, and cancels the digests of all live replicas.
    static func holdOnAllReplicas(
        _ shard: ShardID, of group: GroupID, _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        for placement in cluster.groups[group]?.record.placements ?? []
        where cluster.isLive(node: placement.node) {
            outbox.command(placement.node, .holdCopy(group, shard), .hold)
        }
    }

    /// Delivers a node's response to `checkHandover`.
    static func diskChecked(
        on node: NodeID, for id: OperationID, _ outcome: CommandOutcome,
        _ cluster: inout ClusterRecords
    ) {
        guard cluster.operations[id]?.shardCommands.contains(outcome.id) == true else { return }
        cluster.operations.update(id, as: ShardMove.self) {
            $0.diskChecked(on: node, outcome.error)
        }
        // After an error, the node is asked again at the next tick, which avoids a busy loop.
        if outcome.error == nil { cluster.operations.wake(id) }
    }
}
