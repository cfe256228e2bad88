// Deletes the pages of collections that were deleted, overwritten or have expired.
//
// Those commands change only the record of the key, and the leader's store queues the collection (`PageBacklog`). The
// sweep reads the collection's first page, which names its key, and logs the deletion of the pages if that key no longer
// refers to them. Nothing can refer to them again.

import EventLoop
import KVBase
import Metrics
import NodeCore
import ReplicationCore
import ShardCore

/// Works off the page backlogs of the Redis database shards that this node leads. The shards take turns.
final class PageSweep {
    private struct Turn: Hashable {
        let group: GroupID
        let shard: ShardID
    }

    /// The most deletions in one turn of a shard, which fill a log entry.
    private static let turnDeletionsMax = RequestQueue.entryOperationsMax

    private let context: NodeContext
    private let replicas: any ReplicaLookup
    /// The shards whose backlogs have work, in the order of their turns.
    private var turns: ArraySlice<Turn> = []
    private var busy: Set<Turn> = []
    /// When the next step is due. The timer of a step that was brought forward does nothing.
    private var nextStep = Instant.distantFuture
    private var lastStepEnd = Instant.origin

    init(_ context: NodeContext, replicas: any ReplicaLookup) {
        (self.context, self.replicas) = (context, replicas)
    }

    /// Gives a backlog to each shard that is led here and may have pages, and discards the others. Call it every second.
    func tick() {
        let tables = Set(
            context.cluster.map.tables.elements.filter { $0.database != nil }.map(\.id))
        var count = 0
        for replica in replicas.all where replica.isRaftGroup {
            let store = replica.store
            let former = exchange(&store.pageBacklogs, with: PageBacklogs())
            guard replica.isLeader, !replica.isFailed, !replica.isInstallingSnapshot else {
                continue
            }
            var backlogs: [PageBacklog] = []
            for owned in store.state.shards.elements
            where tables.contains(owned.shard.table) && owned.phase == .owned && owned.hasWholeSlots
            {
                let term = replica.core.term
                var backlog =
                    former[owned.shard.id]
                    ?? PageBacklog(owned, in: store.id, term: term)
                backlog.update(owned, in: store.id, term: term)
                count += backlog.count
                backlogs.append(backlog)
            }
            store.pageBacklogs = PageBacklogs(backlogs)
            didApply(at: replica)
        }
        context.metrics.deadCollections.set(Int64(count))
    }

    /// Schedules a step if the replica's backlogs have work. Call it after each batch that a leader applies.
    func didApply(at replica: any HostedReplica) {
        var hasDebt = false
        for shard in replica.store.pageBacklogs.unfinished.sorted() {
            let turn = Turn(group: replica.group, shard: shard)
            if busy.insert(turn).inserted { turns.append(turn) }
            hasDebt = hasDebt || replica.store.pageBacklogs[shard]?.debt != 0
        }
        scheduleStep(isHurried: hasDebt)
    }

    private func scheduleStep(isHurried: Bool) {
        guard !turns.isEmpty else { return }
        let delay = isHurried ? PageSweepStep.hurriedInterval : PageSweepStep.interval
        let due = context.now + delay
        guard due < nextStep else { return }
        nextStep = due
        context.loop.schedule(after: delay) { [weak self] in
            if self?.nextStep == due { self?.step() }
        }
    }

    private func step() {
        nextStep = .distantFuture
        var step = PageSweepStep(debt: payableDebt, previousEnd: lastStepEnd, now: context.now)
        /// The shards that can do nothing more in this step.
        var resting: [Turn] = []
        while !step.isOver(at: context.now), let turn = turns.popFirst() {
            guard let replica = replicas.replica(of: turn.group),
                replica.store.pageBacklogs[turn.shard]?.isDone == false
            else {
                busy.remove(turn)
                continue
            }
            if let owned = sweepable(turn.shard, of: replica), work(in: owned, of: replica, &step) {
                turns.append(turn)
            } else {
                resting.append(turn)
            }
        }
        turns += resting
        lastStepEnd = context.now
        scheduleStep(isHurried: step.isOver(at: lastStepEnd) && payableDebt > 0)
    }

    /// The debt of the shards that can be swept now.
    private var payableDebt: Int {
        turns.reduce(0) { sum, turn in
            guard let replica = replicas.replica(of: turn.group),
                let debt = replica.store.pageBacklogs[turn.shard]?.debt, debt > 0,
                sweepable(turn.shard, of: replica) != nil
            else { return sum }
            return sum + debt
        }
    }

    /// Returns the shard if its records are complete and consistent, and this replica can log deletions.
    private func sweepable(_ shard: ShardID, of replica: any HostedReplica) -> OwnedShard? {
        let store = replica.store
        guard replica.mayCopy, !replica.isInstallingSnapshot, let owned = store.state.shards[shard],
            owned.phase == .owned, !owned.isLocked,
            store.pageBacklogs[shard]?.isCurrent(owned, term: replica.core.term) == true
        else { return nil }
        return owned
    }

    /// Advances the shard's search and its queue by one collection each. Returns false if both must wait.
    private func work(
        in owned: OwnedShard, of replica: any HostedReplica, _ step: inout PageSweepStep
    )
        -> Bool
    {
        let (store, shard) = (replica.store, owned.shard.id)
        store.pageBacklogs[shard]?.didApply(
            through: store.state.applied.index, lastQueued: replica.lastQueuedEntry)
        let (position, next) = (
            store.pageBacklogs[shard]?.searchPosition, store.pageBacklogs[shard]?.next
        )
        do throws(DatabaseError) {
            if let next {
                let (deletions, cursor) = try deletePages(
                    of: next.collection, from: next.cursor, in: owned, of: replica,
                    countMax: min(step.workLeft, Self.turnDeletionsMax))
                store.pageBacklogs[shard]?.didVisit(
                    deletions: deletions, in: replica.lastQueuedEntry, continuingAt: cursor)
                step.didVisit(deletions: deletions)
            }
            if let position {
                step.didVisit()
                try search(owned, in: store, from: position)
            }
        } catch {
            if error.fault != nil { replica.disk.report(error) }
            return false
        }
        return position != nil || next != nil
    }

    /// Finds the first collection with pages from the routed key `start` on, and queues it if no key refers to it.
    private func search(_ owned: OwnedShard, in store: ReplicaStore, from start: Bytes)
        throws(DatabaseError)
    {
        let shard = owned.shard.id
        guard let range = owned.reservedRange(from: start) else {
            store.pageBacklogs[shard]?.didSearch(upTo: nil, foundPage: false)
            return
        }
        let (first, next) = try store.pageKeys(in: range, of: owned, countMax: 1)
        guard let routedKey = first.first,
            let page = routedKey[owned.partitioning.prefixByteCount...].withUnsafeBytes(
                ReservedKey.parsePage)
        else {
            store.pageBacklogs[shard]?.didSearch(upTo: next ?? range.end, foundPage: false)
            return
        }
        let collection = PageBacklog.Collection(slot: page.slot, owner: page.owner)
        if try isUnreferenced(collection, in: owned, of: store) {
            store.pageBacklogs[shard]?.add(collection)
        }
        store.pageBacklogs[shard]?.didSearch(upTo: owned.pages(of: collection).end, foundPage: true)
    }

    /// Logs the deletion of up to `countMax` pages of the collection, from the routed key `cursor` on, unless a key
    /// refers to it. Returns their number, and the routed key at which more may follow.
    private func deletePages(
        of collection: PageBacklog.Collection, from cursor: Bytes?, in owned: OwnedShard,
        of replica: any HostedReplica, countMax: Int
    ) throws(DatabaseError) -> (count: Int, next: Bytes?) {
        var range = owned.pages(of: collection)
        // A split may have given the collection to another shard.
        guard owned.shard.range.contains(range.start),
            try isUnreferenced(collection, in: owned, of: replica.store)
        else { return (0, nil) }
        range.start = cursor ?? range.start
        let (dead, next) = try replica.store.pageKeys(in: range, of: owned, countMax: countMax)
        var writer = ByteWriter()
        for routedKey in dead {
            writer.removeAll()
            routedKey[owned.partitioning.prefixByteCount...].withUnsafeBytes {
                writer.writeOperation(
                    group: replica.group, shard: owned.shard.id, epoch: owned.shard.epoch,
                    code: .delete, key: $0, value: UnsafeRawBufferPointer(start: nil, count: 0))
            }
            try replica.enqueue(unawaited: writer.bytes)
            context.metrics.sweptPages.increment()
        }
        return (dead.count, next)
    }

    /// Whether no key refers to the collection. One with a damaged record is kept, and does not hold up the others.
    private func isUnreferenced(
        _ collection: PageBacklog.Collection, in owned: OwnedShard, of store: ReplicaStore
    ) throws(DatabaseError) -> Bool {
        do {
            return try store.collection(collection.owner, slot: collection.slot, in: owned) == nil
        } catch {
            guard error.fault == nil else { throw error }
            return false
        }
    }
}

extension OwnedShard {
    /// Whether the shard is sure to hold each collection's key together with all of its pages.
    var hasWholeSlots: Bool { partitioning.usesSlots || shard.range == .all }

    /// The routed keys of the collection's pages.
    fileprivate func pages(of collection: PageBacklog.Collection) -> KeyRange {
        func routedKey(_ number: UInt32) -> Bytes {
            ReservedKey.page(number, of: collection.owner, slot: collection.slot)
                .withUnsafeBytes(partitioning.routedKey)
        }
        return KeyRange(start: routedKey(0), end: routedKey(.max) + [0])
    }

    /// The shard's first range of routed keys from `start` on that may have collection pages. The range has an end.
    fileprivate func reservedRange(from start: Bytes) -> KeyRange? {
        let prefixCount = partitioning.prefixByteCount
        func reserved(behind prefix: Bytes) -> KeyRange {
            KeyRange(start: prefix + ReservedKey.range.start, end: prefix + ReservedKey.range.end!)
        }
        let rest = shard.range.intersection(KeyRange(start: start, end: nil))
        let prefix = Bytes((rest.start + [0, 0]).prefix(prefixCount))
        var range = reserved(behind: prefix).intersection(rest)
        if range.isEmpty, case .hash(let count, _) = partitioning {
            let next = Int(prefix[0]) << 8 + Int(prefix[1]) + 1
            guard next < count else { return nil }
            range = reserved(behind: [UInt8(next >> 8), UInt8(next & 0xFF)]).intersection(rest)
        }
        return range.isEmpty ? nil : range
    }
}
