import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

/// What `Handovers` needs of its replica.
protocol HandoverReplica: HostedReplica {
    var backlog: Backlog { get }
    func applyLater(after delay: Nanoseconds)
    func watchRetainedRanges()
}

/// Orders a replica's steps of a handover with those of the other group's replica on the same engine, its *neighbour*
/// (docs/internals/migration.md#handovers).
///
/// The target takes the records only after the source has applied the fence, and the source releases them only after the
/// target has taken them. The commands were logged in that order, so the two never wait for each other.
final class Handovers {
    /// How the next entry, a `HandoverStep`, is to be applied.
    private enum Plan {
        /// The command needs no records from the other replica: it is a release, a repetition, or will be refused.
        case plain
        case take(from: ReplicaStore)
        /// Releases a shard whose records the target's replica has already taken, so that there is nothing to delete.
        case releaseEmpty
        /// Releases a shard but retains its records, because the target's replica must get them from a snapshot.
        case releaseRetaining(OwnedShard)
        /// Takes the records that the source's replica has, although it never applied the fence or has only
        /// retained them. After an unsafe quorum recovery there are no better ones.
        case salvage(from: ReplicaStore)
        /// Refuses the command, because after an unsafe quorum recovery it would hide or delete the best surviving
        /// records.
        case refuse
    }

    private unowned let replica: any HandoverReplica
    private let context: NodeContext
    private let snapshots: SnapshotTransfers
    /// Returns the `Handovers` of this node's replica of a group, or nil if there is none.
    private let find: (GroupID) -> Handovers?
    private var plan: Plan?
    private var wait: HandoverWait?
    private var firstRemovalRequest: Instant?
    /// How far the source must apply its log before its records are salvaged.
    private var sourceLogEnd: LogIndex?
    /// Whether this replica cannot apply a handover step that its group has committed, and so needs a snapshot.
    private(set) var isStranded = false
    /// Nil unless the store's retained ranges are being reviewed.
    var retention: RetentionClock?

    init(
        _ replica: any HandoverReplica, _ context: NodeContext, snapshots: SnapshotTransfers,
        find: @escaping (GroupID) -> Handovers?
    ) {
        (self.replica, self.context, self.snapshots) = (replica, context, snapshots)
        self.find = find
    }

    private var store: ReplicaStore { replica.store }

    /// Whether the replica's next entry is a handover step that it cannot apply yet.
    var isWaiting: Bool { wait != nil }

    /// Whether the replica is stranded and follows a leader, which can send it a snapshot. Without a leader it is a
    /// survivor like any other, from which its group can be recovered.
    var awaitsSnapshot: Bool { isStranded && !replica.isLeader && replica.core.leader != .none }

    /// Whether the replica will apply its next entries one by one, and not skip them with a snapshot.
    private var isFollowingLog: Bool { !replica.isFailed && !snapshots.isReceiving }

    // MARK: Before the log

    /// Throws if `command` is a takeover that this replica could not apply. A leader must not log such a command, or
    /// its group would stop serving.
    func checkProposal(_ command: LogCommand) throws(DatabaseError) {
        guard case .takeOver(let shard, let source) = HandoverStep(command), takesEffect(command)
        else { return }
        try check(shard.id, at: shard.epoch, from: source)
    }

    /// Throws unless this replica can take the shard's records, or is past that step. An `unavailable` error may be
    /// temporary.
    func check(_ shard: ShardID, at epoch: Epoch, from source: GroupID) throws(DatabaseError) {
        guard !store.state.hasPassed(epoch, of: shard) else { return }
        // Such a replica may skip the takeover, and its neighbour would then drop the records.
        guard wait == nil, !store.isSuspect, !isStranded, isFollowingLog else {
            throw DatabaseError(.unavailable, "the replica of group \(replica.group) is behind")
        }
        switch try readiness(of: shard, at: epoch, in: source) {
        case .ready: return
        case .pending:
            throw DatabaseError(
                .unavailable, "group \(source) has not applied the fence on this disk yet")
        case .impossible:
            throw DatabaseError(
                .refused, "group \(source) does not have the records of shard \(shard) on this disk"
            )
        }
    }

    // MARK: Applying

    /// Plans the handover step that begins the next batch, if any, and returns whether the batch may be applied. If it
    /// must wait, this returns false and schedules a retry. Call it before each batch, with the `handoverCommand` of
    /// the first entry.
    func prepareBatch(startingWith command: LogCommand?) -> Bool {
        plan = nil
        if let command {
            do throws(DatabaseError) {
                plan = try makePlan(for: command)
            } catch {
                replica.disk.report(error)
            }
            if plan == nil {
                keepWaiting()
                return false
            }
        }
        stopWaiting()
        return true
    }

    /// Adds the effects of a handover command to the current batch, following the plan that `prepareBatch` made for it.
    func apply(_ command: LogCommand, _ sequencer: Sequencer, _ waiter: Waiter?)
        throws(DatabaseError)
    {
        guard let plan = plan.take() else {
            throw DatabaseError(.malformed, "corrupt log entry: a handover is not alone in it")
        }
        switch plan {
        case .plain: store.apply(command, sequencer, waiter)
        case .take(let source): takeOver(command, from: source, sequencer, waiter)
        case .releaseEmpty: store.applyReleaseInPlace(command, sequencer, waiter)
        case .releaseRetaining(let held):
            store.applyReleaseInPlace(command, sequencer, waiter)
            store.changes.contents.retained.insert(held)
            replica.watchRetainedRanges()
        case .salvage(let source):
            becomeSuspect(for: command)
            takeOver(command, from: source, sequencer, waiter)
        case .refuse:
            becomeSuspect(for: command)
            let error = DatabaseError(
                .refused, "an unsafe quorum recovery interrupted the handover")
            store.end(waiter, error, .zero)
        }
    }

    /// Ends the wait for the other group's replica. Also call it when a snapshot has skipped the waiting entry.
    func stopWaiting() { (wait, sourceLogEnd, isStranded) = (nil, nil, false) }

    /// Decides how to apply a handover command. Returns nil if the command must wait.
    private func makePlan(for command: LogCommand) throws(DatabaseError) -> Plan? {
        guard let step = HandoverStep(command), takesEffect(command) else { return .plain }
        switch step {
        case .takeOver(let shard, let source): return try planTakeOver(of: shard, from: source)
        case .release(let shard): return try planRelease(of: shard)
        }
    }

    private func planTakeOver(of shard: Shard, from group: GroupID) throws(DatabaseError) -> Plan? {
        let readiness = try readiness(of: shard.id, at: shard.epoch, in: group)
        let source = neighbour(group)
        if readiness == .ready, let source { return .take(from: source.store) }
        if readiness == .impossible || wait?.isOverdue(at: context.now) == true {
            strand(shard.id, "the records of a shard that was handed over are not on this disk")
        }
        guard isPastRecovery(), replica.isLeader else { return nil }
        guard let source else { return .refuse }
        // The source's log may hold acknowledged writes, which it applies only once its own group has a quorum.
        let end = source.replica.core.lastPosition.index
        sourceLogEnd = min(sourceLogEnd ?? end, end)
        if source.isFollowingLog, source.store.state.applied.index < sourceLogEnd ?? end {
            return nil
        }
        if source.store.retained.covers(shard) { return .salvage(from: source.store) }
        guard let holders = source.store.state.completeHolders(of: shard) else { return .refuse }
        for held in holders where try source.store.hasGivenAway(held) { return .refuse }
        return .salvage(from: source.store)
    }

    private func planRelease(of shard: ShardID) throws(DatabaseError) -> Plan? {
        guard let held = store.state.shards[shard] else { return .plain }
        guard try isAwaited(held) else {
            if retainsRanges, try isOnlyCopy(held) { return .releaseRetaining(held) }
            return try store.hasGivenAway(held) ? .releaseEmpty : .plain
        }
        // Its turn for a resync may never come, and this group must not stop for it.
        if wait?.isOverdue(at: context.now) == true, let target = neighbour(receiving: held),
            target.isStranded
        {
            target.snapshots.requestSnapshot()
        }
        guard isPastRecovery() else { return nil }
        if replica.isLeader { return .refuse }
        // The leader's order to resync lies behind this entry in the log.
        strand(shard, "an unsafe quorum recovery interrupted a handover")
        return nil
    }

    /// Returns whether an unsafe quorum recovery follows the waiting entry in the log, and every surviving replica has
    /// had time to try to apply that entry as leader.
    private func isPastRecovery() -> Bool {
        if HandoverWait.includesRecovery(replica.backlog.entries, after: store.state.membership) {
            wait?.didSeeRecovery(at: context.now)
        }
        return wait?.maySalvage(at: context.now) == true
    }

    private func takeOver(
        _ command: LogCommand, from source: ReplicaStore, _ sequencer: Sequencer, _ waiter: Waiter?
    ) {
        let garbage = store.garbage
        store.apply(command, sequencer, waiter)
        guard let owned = store.changes.commands.last?.effect.takenOver else { return }
        store.takeRecords(of: owned, from: source)
        let (own, given) = (
            store.range(of: owned),
            StorageLayout.range(source.id, owned.shard.table, owned.shard.range)
        )
        source.sizes.invalidate(given)
        // The range that the source gets in exchange may hold deleted records from an earlier stay of the shard.
        if garbage.contains(where: own.overlaps)
            || replica.disk.isReclaimPending(in: own, of: store.engineKind)
        {
            replica.disk.reclaim(given, of: store.engineKind)
        }
    }

    /// Marks this replica's records as possibly different, so that the group resyncs and the other replicas copy them.
    private func becomeSuspect(for command: LogCommand) {
        context.log.warning(
            "an unsafe quorum recovery interrupted a handover: keeping the records on this disk",
            [LogField("group", replica.group), LogField("shard", command.shardID)])
        store.changes.contents.isSuspect = true
        store.changes.changedState = true
    }

    private func strand(_ shard: ShardID, _ cause: String) {
        guard !isStranded else { return }
        isStranded = true
        context.log.warning(
            "\(cause): the replica needs a snapshot",
            [LogField("group", replica.group), LogField("shard", shard)])
        snapshots.willNeedResync()
        context.reportSoon()
    }

    private func keepWaiting() {
        let now = context.now
        var wait = self.wait ?? HandoverWait(since: now)
        if replica.isLeader, wait.shouldTransferLeadership(at: now),
            let successor = HandoverWait.successor(
                of: replica.id, among: replica.successors(at: now))
        {
            replica.step(.transferLeadership(to: successor))
        }
        self.wait = wait
        // A resync waits until the group has a majority without this replica. By now it has stopped appending anyway.
        if isStranded, replica.backlog.isFull { snapshots.requestSnapshot() }
        replica.applyLater(after: wait.retryDelay(at: now))
    }

    // MARK: Protecting the source's records

    /// Returns the fenced shard whose records this replica must keep for a pending handover when it installs a snapshot
    /// with `state`, or nil. A group takes part in one move at a time, so there is at most one.
    func frozenShard(alsoIn state: GroupState) throws(DatabaseError) -> Shard? {
        guard !store.isSuspect else { return nil }
        for held in store.state.shards.elements where state.shards[held.shard.id] == held {
            if try isOnlyCopy(held) { return held.shard }
        }
        return nil
    }

    /// Returns the ranges whose records this replica must retain when it installs a snapshot with `state`. They have
    /// left the group, perhaps by a handover that the target's replica on this disk has missed.
    func rangesToRetain(beside state: GroupState) throws(DatabaseError) -> RetainedRanges {
        // An empty state means that the replica drops its records to make space.
        guard retainsRanges, state.applied.index != .none else { return RetainedRanges() }
        var ranges = try store.ranges(missingFrom: state)
        let map = context.cluster.map
        guard map.revision != .none else { return ranges }
        for part in ranges.parts
        where map.tables[part.shard.table]?.state ?? .dropping == .dropping {
            ranges.remove(part.shard)
        }
        return ranges
    }

    private var retainsRanges: Bool { context.formatVersion >= .retainedRanges }

    /// Returns whether this replica's removal should wait until the target's replica on the same engine has taken a
    /// shard's records from it. The wait is bounded, because that replica may have been replaced too.
    func delaysRemoval() -> Bool {
        guard (try? awaitedShards())?.isEmpty == false else { return false }
        let since = firstRemovalRequest ?? context.now
        firstRemovalRequest = since
        return context.now - since < HandoverWait.patience
    }

    private func awaitedShards() throws(DatabaseError) -> [OwnedShard] {
        var found: [OwnedShard] = []
        for held in store.state.shards.elements where try isAwaited(held) { found.append(held) }
        return found
    }

    /// Returns whether the target's replica on the same engine may yet take the records of this fenced shard from this
    /// replica.
    private func isAwaited(_ held: OwnedShard) throws(DatabaseError) -> Bool {
        guard neighbour(receiving: held)?.isFollowingLog == true else { return false }
        return try isOnlyCopy(held)
    }

    /// Returns whether this replica has the records of this fenced shard, and the target's replica on the same engine
    /// does not have them yet.
    private func isOnlyCopy(_ held: OwnedShard) throws(DatabaseError) -> Bool {
        guard let target = neighbour(receiving: held),
            !target.store.state.hasPassed(held.shard.epoch, of: held.shard.id)
        else { return false }
        return try store.frozenEpoch(of: held.shard.id) == held.shard.epoch
    }

    // MARK: The neighbour

    private func neighbour(_ group: GroupID) -> Handovers? {
        find(group).flatMap { $0.store.engine === store.engine ? $0 : nil }
    }

    private func neighbour(receiving held: OwnedShard) -> Handovers? {
        guard case .fenced(let group, _, _) = held.phase else { return nil }
        return neighbour(group)
    }

    private func readiness(
        of shard: ShardID, at epoch: Epoch, in group: GroupID
    ) throws(DatabaseError) -> HandoverReadiness {
        // The records of a suspect replica could replace the correct ones of the target's other replicas.
        guard let source = neighbour(group), !source.store.isSuspect else { return .impossible }
        return source.store.state.readiness(
            toGive: shard, at: epoch, to: replica.group,
            frozenAt: try source.store.frozenEpoch(of: shard), isAdvancing: source.isFollowingLog)
    }

    private func takesEffect(_ command: LogCommand) -> Bool {
        var state = store.state
        guard let effect = try? state.apply(command, sequencer: .zero) else { return false }
        return effect.takenOver != nil || effect.garbage != nil
    }
}
