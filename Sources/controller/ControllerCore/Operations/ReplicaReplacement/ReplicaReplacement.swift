// Replacing one replica: create an empty one elsewhere -> the leader gives it the log -> it catches
// up -> the group swaps the two by joint consensus -> the map follows -> the old one is deleted.
// Adding one to a group that lacks it goes the same way; there is nothing to take its leave.
//
// What the group itself has committed decides: whenever the leader's membership shows that the new
// replica took the old one's place, the operation ends as done, whatever was asked meanwhile. So a
// cancellation and a swap may race, and the group's log settles it.

import KVBase
import ShardCore

extension Controller {
    /// A learner this close behind its leader may take part in the swap.
    private static let caughtUpEntries: UInt64 = 256

    // MARK: Starting

    mutating func start(
        _ plan: Replacement, origin: String = OperationRecord.operatorOrigin,
        reason: String = OperationRecord.operatorReason, parent: OperationID = .none,
        request: RequestID? = nil, now: Instant, into effects: inout ControllerEffects
    ) {
        guard nodes[plan.node] != nil else { return }
        let record = OperationRecord(
            id: operations.takeID(),
            kind: plan.isAddition ? .addReplica : .replaceReplica, step: .creating,
            origin: origin, reason: reason, parent: parent, group: plan.group, old: plan.old,
            new: Placement(
                replica: IDAllocators.take(&ids.replica), node: plan.node, disk: plan.disk),
            wasSpare: isStandIn(plan))
        begin(
            OperationChange(record: record, nodes: [takeFromPool(plan.node)], usesIDs: true),
            request: request, describe(plan), now: now, into: &effects)
    }

    /// The node's record as one that holds replicas. From now on nobody else counts it as a spare.
    mutating func takeFromPool(_ id: NodeID) -> Node {
        nodes.update(id) { $0.record.isSpare = false }
        guard let node = nodes[id] else {
            preconditionFailure("internal error: the chosen replacement node does not exist")
        }
        return node.record
    }

    // MARK: Driving

    mutating func pumpReplacement(
        _ status: OperationStatus, now: Instant, into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard let group = groups[record.group] else { return }
        guard group.record.isLed else {
            return pumpOwnerChange(status, group, now: now, into: &effects)
        }
        let view = leaderView(of: record)
        if let view, isSwapped(record, view.report.members) {
            return settle(record, group, now: now, into: &effects)
        }
        // A swap cannot be taken back, and repair waits for it: it does not rest.
        if record.step != .retracting, record.step != .swapping, operations.isHeldBack(record) {
            return hold(status, at: view.map { [$0.node] } ?? [], now: now)
        }
        if record.step != .retracting, record.step != .swapping, view != nil,
            record.origin == RuleName.repair.rawValue,
            let reason = needlessness(of: record, in: group)
        {
            return abandon(record, reason, now: now, &effects)
        }
        if record.step != .retracting, let reason = failure(of: record.new) {
            if awaitsReturn(status, now: now) { return }
            return retarget(record, reason, now: now, into: &effects)
        }
        nameSources(for: status, in: group, now: now)
        switch record.step {
        case .creating: pumpCreation(status, group, now: now, into: &effects)
        case .adding:
            guard let view else { return }
            if view.report.members.contains(where: { $0.replica == record.new.replica }) {
                advance(record, to: .catchingUp, now: now, into: &effects)
            } else if now >= status.sendAgainAt {
                // A node has one member of a group: one that is gone from there leaves first.
                let isInPlace =
                    record.old.node == record.new.node
                    && view.report.members.contains { $0.replica == record.old.replica }
                let others = group.record.placements.filter { $0.replica != record.old.replica }
                send(
                    record.id, to: view.node,
                    isInPlace
                        ? .replaceVoters(record.group, others)
                        : .addLearner(record.group, record.new), now: now)
            }
        case .catchingUp: watch(status, view, now: now, into: &effects)
        case .swapping:
            guard let view, now >= status.sendAgainAt else { return }
            send(
                record.id, to: view.node,
                .replaceVoters(record.group, voters(of: group, after: record)), now: now)
        case .retracting:
            if status.isConfirmed {
                retracted(record, now: now, into: &effects)
            } else if let view, now >= status.sendAgainAt {
                send(
                    record.id, to: view.node,
                    .removeLearner(record.group, record.new.replica), now: now)
            }
        default: break
        }
    }

    /// Tells the new replica which members to copy from. The one that it replaces may have wrong records.
    private mutating func nameSources(
        for status: OperationStatus, in group: GroupStatus, now: Instant
    ) {
        let record = status.record
        guard level >= .bulkTransfers, [.adding, .catchingUp].contains(record.step),
            now >= status.nameSourcesAt, nodes[record.new.node]?.isLive == true
        else { return }
        let healthy = group.record.placements.filter { place in
            guard place.replica != record.old.replica, let node = nodes[place.node] else {
                return false
            }
            return node.isLive && !node.isIll && !isLagging(place.replica)
        }
        _ = outbox.command(
            record.new.node,
            .fillFrom(record.group, record.new.replica, sources: healthy.map(\.node)), .hold)
        let again = now + settings.commandTimeout
        operations.update(record.id) { $0.nameSourcesAt = again }
    }

    /// Stops the copy of a paused replacement, and the clocks that would give its node up.
    /// `drivers`: the nodes that may be driving the copy.
    mutating func hold(_ status: OperationStatus, at drivers: [NodeID], now: Instant) {
        let record = status.record
        operations.rest(record.id, now: now)
        operations.update(record.id) { $0.newReplica = NewReplicaWatch() }
        guard level >= .bulkTransfers, record.step != .creating, !drivers.isEmpty,
            now >= status.holdAgainAt
        else { return }
        for node in drivers {
            _ = outbox.command(node, .holdFill(record.group, record.new.replica), .hold)
        }
        let again = now + settings.commandTimeout
        operations.update(record.id) { $0.holdAgainAt = again }
    }

    /// Whether the new replica's node is down, and worth waiting for. Copies resume from level 6 on.
    private mutating func awaitsReturn(_ status: OperationStatus, now: Instant) -> Bool {
        let record = status.record
        guard level >= .bulkTransfers, [.adding, .catchingUp].contains(record.step),
            let node = nodes[record.new.node],
            node.health == .down, !node.wasWiped
        else { return false }
        operations.rest(record.id, now: now)
        // The search for an alternative looks at every node, so it is not repeated with each tick.
        guard now >= status.sendAgainAt else { return true }
        let alternative = try? choose(
            record.group, replacing: record.old, preference(of: record),
            avoiding: record.avoided + [record.new.node], in: places(now: now).withoutDegraded()
        ).get()
        var watch = status.newReplica
        guard
            let left = watch.patience(
                copiedBytes: status.copied.bytes,
                copyTime: copyTime(of: status, silence: now - node.lastHeard, now: now),
                hasAlternative: alternative != nil, now: now)
        else { return false }
        let again = now + settings.commandTimeout
        operations.update(record.id) { status in
            status.newReplica = watch
            status.sendAgainAt = again
            status.note =
                "\(node.record.name) is down; the copy resumes if it returns within "
                + "\(left.count / 1_000_000_000) s"
        }
        return true
    }

    /// How long the copy ran before its node fell silent. The stored time covers what earlier controllers saw.
    private func copyTime(of status: OperationStatus, silence: Nanoseconds, now: Instant)
        -> Nanoseconds
    {
        guard status.record.step == .catchingUp else { return .zero }
        let (start, present) = (status.record.changedAt + silence.count / 1_000_000, wallClock(now))
        let stored = min(
            present - min(present, start), NewReplicaWatch.patienceMax.count / 1_000_000)
        // The stored time includes pauses. No repair is paced below 8 MiB/s.
        let plausible = status.copied.bytes / ((8 << 20) / 1_000)
        return max(status.copied.runningTime, .milliseconds(min(stored, plausible)))
    }

    /// Why a new replica will never be ready, or nil.
    func failure(of new: Placement) -> String? {
        if nodes[new.node]?.health == .down { return "\(name(new.node)) is down" }
        if isLost(extra: new) { return "\(name(new.node)) has lost the new replica" }
        return groups.newcomers[new.replica]?.state == .failed
            ? "the new replica on \(name(new.node)) failed" : nil
    }

    /// Whether its node has said that the new replica is there.
    func isCreated(by status: OperationStatus) -> Bool {
        guard status.record.step == .creating else { return !status.isProposed }
        return status.isConfirmed || groups.newcomers[status.record.new.replica] != nil
    }

    /// Has the new replica created, empty.
    mutating func pumpCreation(
        _ status: OperationStatus, _ group: GroupStatus, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        if isCreated(by: status) {
            advance(record, to: .adding, now: now, into: &effects)
        } else if now - status.reachedAt > settings.stallTimeout {
            let seconds = (now - status.reachedAt).count / 1_000_000_000
            let isRefused = status.command == 0 && !status.note.isEmpty
            retarget(
                record,
                "\(name(record.new.node)) did not create its replica in \(seconds) s"
                    + (isRefused ? ": \(status.note)" : ""), now: now, into: &effects)
        } else if now >= status.sendAgainAt {
            if let obstacle = wait(for: record, now: now) {
                operations.rest(record.id, now: now)
                return operations.note(obstacle, of: record.id)
            }
            // Else the note says why it was refused.
            if !status.mayHaveSent || status.command != 0 {
                let silence = "\(name(record.new.node)) does not respond"
                operations.note(status.command == 0 ? "" : silence, of: record.id)
            }
            var shown = group.stored.shown
            if !shown.isLed { shown.placements.append(record.new) }
            send(
                record.id, to: record.new.node,
                shown.isLed
                    ? .createLearner(shown, record.new)
                    : .createReplica(shown, record.new.replica), now: now)
        }
    }

    /// What an operation has to wait for before its new replica is created, whoever asked for it: each disk
    /// takes in one at a time, the cluster `replacements.max`. Older ones go first.
    private func wait(for record: OperationRecord, now: Instant) -> String? {
        let isRepair = record.origin == RuleName.repair.rawValue
        if let handover = undecidedHandover(in: record.group, forRepair: isRepair, now: now) {
            return "waits for operation \(handover), which is handing over a shard"
        }
        let before = operations.open.filter {
            $0.record.kind.bringsReplica && $0.record.id < record.id
                && !$0.isProposed && !isHeldUp($0)
        }.map(\.record)
        if let other = before.first(where: { $0.new.sharesDisk(with: record.new) }) {
            return "waits for operation \(other.id), which is copying a replica to the same disk"
        }
        let taken = isRepair ? Repair.turnsTaken(by: before) : before.count
        return taken < runtime[.replacementsMax]
            ? nil : "queued: \(plural(before.count, "new replica")) in progress"
    }

    /// Waits until the new replica has nearly everything; gives its node up when nothing moves.
    private mutating func watch(
        _ status: OperationStatus, _ view: (node: NodeID, report: ReplicaReport)?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let record = status.record
        guard let view, let group = groups[record.group],
            let member = view.report.members.first(where: { $0.replica == record.new.replica })
        else {
            // Nobody leads: time does not count against the new replica.
            operations.rest(record.id, now: now)
            return
        }
        if nodes[record.new.node]?.isLive != true {
            operations.copy(record.id, now: now) { $0.interrupt() }
        }
        let shortage = groups.newcomers[record.new.replica]?.shortage.map {
            $0.description(of: record.group, on: name(record.new.node))
        }
        if let shortage { operations.note(shortage, of: record.id) }
        let reached = member.snapshotBytes ?? member.match.rawValue
        if reached != status.reached {
            operations.update(record.id) { status in
                status.reached = reached
                status.reachedAt = now
            }
            noteCopied(member, by: view.report, of: record, now: now)
        } else if now - status.reachedAt > settings.stallTimeout + Lag.grace(member.snapshotBytes),
            view.report.lastIndex > member.match
        {
            let seconds = (now - status.reachedAt).count / 1_000_000_000
            return retarget(
                record, shortage ?? "\(name(record.new.node)) received nothing for \(seconds) s",
                now: now,
                into: &effects)
        }
        let last = view.report.lastIndex.rawValue
        let lag = last - min(last, member.match.rawValue)
        var keepsUp = false
        operations.update(record.id) {
            keepsUp = $0.newReplica.keepsUp(
                match: member.match, leaderLast: view.report.lastIndex, now: now)
        }
        guard member.match != .none, lag <= Self.caughtUpEntries, keepsUp || level < .bulkTransfers,
            let own = groups.newcomers[record.new.replica], own.state == .active,
            nodes[record.new.node]?.isLive == true
        else { return }
        // Never swap a live voter for one that leaves the group without a live majority.
        let next = voters(of: group, after: record)
        let live = next.count { nodes[$0.node]?.isLive == true }
        guard live > next.count / 2 else {
            operations.update(record.id) {
                $0.note =
                    "only \(live) of the \(next.count) voters in the new configuration are live"
            }
            return
        }
        advance(record, to: .swapping, now: now, into: &effects)
    }

    private mutating func noteCopied(
        _ member: MemberReport, by leader: ReplicaReport, of record: OperationRecord, now: Instant
    ) {
        // Beside a snapshot, entries stand in for bytes: most of a log is records.
        let last = max(1, leader.lastIndex.rawValue)
        let reached =
            member.snapshotBytes
            ?? bytes(of: record.group).share(min(last, member.match.rawValue), of: last)
        operations.copy(record.id, now: now) { $0.reach(reached, now: now) }
        // A copy that resumes repeats its last slices.
        let resumes = level >= .bulkTransfers
        operations.update(record.id) { status in
            let most = status.copied.bytes
            let sent = member.snapshotBytes ?? most
            status.note =
                sent < (resumes ? most / 2 : most)
                ? "the copy restarted and has reached \(UInt64(100).share(sent, of: most)) % "
                    + "of its earlier progress"
                : ""
        }
    }

    func voters(of group: GroupStatus, after record: OperationRecord) -> [Placement] {
        group.record.placements.filter { $0.replica != record.old.replica } + [record.new]
    }

    /// The group's leader and what it reported, the new replica included, which may lead already.
    func leaderView(of record: OperationRecord) -> (node: NodeID, report: ReplicaReport)? {
        guard let group = groups[record.group] else { return nil }
        var best: (node: NodeID, report: ReplicaReport)?
        for (index, placement) in group.record.placements.enumerated() {
            guard let report = group.reports[index], report.role == .leader, report.isServing,
                nodes[placement.node]?.isLive == true, report.term > best?.report.term ?? .none
            else { continue }
            best = (placement.node, report)
        }
        if let report = groups.newcomers[record.new.replica], report.role == .leader,
            report.isServing, nodes[record.new.node]?.isLive == true,
            report.term > best?.report.term ?? .none
        {
            best = (record.new.node, report)
        }
        return best
    }

    private func isSwapped(_ record: OperationRecord, _ members: [MemberReport]) -> Bool {
        members.contains { $0.replica == record.new.replica && $0.role == .voter }
            && !members.contains { $0.role == .outgoing || $0.replica == record.old.replica }
    }
}
