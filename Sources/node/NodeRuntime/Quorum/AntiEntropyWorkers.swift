// Runs anti-entropy for the quorum shards whose first live owner is on this node.

import KVBase
import Metrics
import NodeCore
import QuorumCore
import ReplicationCore
import ShardCore

/// Runs the anti-entropy workers of quorum shards, one per shard. It is safe for two nodes to run one for the same shard.
final class AntiEntropyWorkers {
    private struct Assignment {
        var replica: ReplicaID
        var worker: AntiEntropyWorker
        /// The scheduler of the replica's disk.
        let scheduler: DiskScheduler
        var request: IORequest?
        /// Whether the scheduler has granted a step. The grant is kept until the worker sends something that is
        /// charged.
        var hasGrant = false
        /// Whether the controller has paused the copy of the shard to a new owner. The anti-entropy worker has no other
        /// job meanwhile.
        var isPaused = false
        /// The sequencer of the shard's newest delete, cached because not every tick looks it up.
        var newestDelete = Sequencer.zero
    }

    private struct Sent {
        var shard: ShardID
        /// The request's number within its worker.
        var number: UInt64
        var at: Instant
    }

    private static let tickInterval = Nanoseconds.milliseconds(100)
    private static let reviewInterval = Nanoseconds.seconds(1)
    /// A request is forgotten after this long without a response.
    private static let responseTime = Nanoseconds.seconds(60)

    /// Sends a request to the replica that it names: directly if that is on this node, and otherwise to the given node.
    var send: (QuorumRequest, NodeID?) -> Void = { _, _ in }
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let sizes: SizeScanner
    private var kept = SortedRecords<ShardID, Assignment>()
    /// The requests in flight, by their unique number on the wire.
    private var sent: [UInt64: Sent] = [:]
    private var lastNumber: UInt64 = 0
    /// The latest report for the controllers on each quorum shard that this node has a replica of.
    private var reports = SortedRecords<ShardID, (replica: ReplicaID, report: RangeReport)>()
    /// The shards whose reports have changed since the last heartbeats.
    private var changed: [ShardID] = []
    /// The bytes of the hints that are kept for other replicas, as counted last.
    private(set) var hintBytes: UInt64 = 0
    /// When another node's anti-entropy worker last sent a request for each shard, or else when this node began to
    /// watch for such requests.
    private var heardAt: [ShardID: Instant] = [:]
    /// The nodes whose connections broke since the last tick. They may be back by now.
    private var lost: Set<NodeID> = []
    private var tickAt = Instant.origin
    private var reviewAt = Instant.origin

    init(_ context: NodeContext, replicas: GroupReplicas, sizes: SizeScanner) {
        (self.context, self.replicas, self.sizes) = (context, replicas, sizes)
    }

    func tick() {
        let now = context.now
        guard now >= tickAt else { return }
        tickAt = now + Self.tickInterval
        if now >= reviewAt {
            reviewAt = now + Self.reviewInterval
            review()
        }
        for entry in kept.elements { tick(entry) }
    }

    private func tick(_ entry: Assignment) {
        step(entry.worker.shard) { worker, effects in
            worker.tick(newestDelete: entry.newestDelete, now: context.now, into: &effects)
        }
    }

    func receive(_ response: QuorumReply) {
        guard let asked = sent.removeValue(forKey: response.number) else { return }
        var response = response
        response.number = asked.number
        step(asked.shard) { worker, effects in
            worker.receive(response, now: context.now, into: &effects)
        }
    }

    // MARK: Assignments

    func isAssigned(_ shard: ShardID) -> Bool { kept[shard] != nil }

    /// Records that the anti-entropy worker of `peer` is active on the shard, so that this node does not take over.
    /// Ignored if this node runs a worker for the shard that need not yield to the peer's.
    func didHear(of held: HeldRange, from peer: NodeID) {
        if isAssigned(held.shard.id),
            let rival = held.placement.owners.first(where: { node(of: $0, held) == peer }),
            !held.placement.worker(held.core.id, yieldsTo: rival)
        {
            return
        }
        heardAt[held.shard.id] = context.now
    }

    func didLose(_ peer: NodeID) { lost.insert(peer) }

    /// Handles a new connection to `peer`. If its last one broke, the assignments are reviewed at once, because workers
    /// must learn that the peer was away before it responds to them again.
    func didReach(_ peer: NodeID) {
        if lost.contains(peer) { review() }
    }

    private func isNeglected(_ held: HeldRange) -> Bool {
        guard let heard = heardAt[held.shard.id] else {
            heardAt[held.shard.id] = context.now
            return false
        }
        return context.now - heard > held.placement.takeOverDelay(of: held.core.id)
    }

    private func review() {
        var reviewed: Set<ShardID> = []
        hintBytes = 0
        for replica in replicas.owners where !replica.isFailed && replica.core.canPropose {
            guard let ranges = replica.store.ranges else { continue }
            for held in ranges.ranges.elements where held.isMember {
                if held.isHintReplica {
                    hintBytes += sizes.reports[held.shard.id]?.bytes ?? 0
                }
                let isMine =
                    isFirst(held)
                    || !held.isHintReplica && isNeglected(held)
                if isMine {
                    reviewed.insert(held.shard.id)
                    assign(held, replica, ranges)
                }
                updateReport(held, ranges, isMine ? kept[held.shard.id]?.worker : nil)
            }
        }
        for entry in kept.elements where !reviewed.contains(entry.worker.shard) {
            forget(entry.worker.shard)
        }
        for known in reports.elements
        where replicas[owner: known.replica]?.store.ranges?[known.report.shard]?.isMember != true {
            reports.remove(known.report.shard)
            heardAt[known.report.shard] = nil
        }
        lost = []
        let old = context.now
        sent = sent.filter { old - $0.value.at < Self.responseTime }
    }

    private func forget(_ shard: ShardID) {
        kept[shard]?.request?.cancel()
        kept.remove(shard)
        sent = sent.filter { $0.value.shard != shard }
    }

    private func assign(
        _ held: HeldRange, _ replica: GroupReplica, _ ranges: RangeStore
    ) {
        let shard = held.shard.id
        if let known = kept[shard], known.replica != replica.id { forget(shard) }
        if kept[shard] == nil {
            let worker = AntiEntropyWorker(
                of: held.shard.range, shard, policy: held.policy, placement: held.placement,
                tuning: AntiEntropyWorker.Tuning(), now: context.now)
            kept.set(
                Assignment(replica: replica.id, worker: worker, scheduler: replica.disk.scheduler),
                for: shard)
        }
        let away = held.placement.members.filter { member in
            guard member != replica.id else { return false }
            return node(of: member, held).map { lost.contains($0) || !context.peers.isOpen($0) }
                ?? true
        }
        kept.update(shard) { entry in
            entry.worker.setPlacement(held.placement)
            entry.isPaused = held.placement.joiningOwner.map(replica.snapshots.isHeld) ?? false
            entry.worker.setUnreachable(away, now: context.now)
            entry.worker.pageBytes = entry.scheduler.chunkBytes(of: .move)
            entry.newestDelete = ranges.newestDelete(in: shard)
        }
    }

    private func step(
        _ shard: ShardID,
        _ body: (inout AntiEntropyWorker, inout [AntiEntropyWorker.Effect]) -> Void
    ) {
        var effects: [AntiEntropyWorker.Effect] = []
        kept.update(shard) { entry in
            let mayCopy = !entry.isPaused && (entry.hasGrant || entry.scheduler.isReady(.move))
            entry.worker.throttledUntil = mayCopy ? .origin : .distantFuture
            body(&entry.worker, &effects)
        }
        if kept[shard]?.worker.isThrottled == true { requestGrant(for: shard) }
        for effect in effects {
            switch effect {
            case .send(var request):
                charge(request.content, to: shard)
                lastNumber += 1
                sent[lastNumber] = Sent(shard: shard, number: request.number, at: context.now)
                request.number = lastNumber
                let held = kept[shard].flatMap { replicas[owner: $0.replica]?.store.ranges?[shard] }
                send(request, held.flatMap { node(of: request.replica, $0) })
            case .delivered: context.metrics.hintsDelivered.increment()
            case .repaired: context.metrics.rangesRepaired.increment()
            case .filled, .compared: context.metrics.rangeRounds.increment()
            }
        }
    }

    // MARK: Rate limit

    private func charge(_ content: QuorumRequest.Content, to shard: ShardID) {
        guard let bytes = content.copiedBytes else { return }
        kept.update(shard) { entry in
            entry.hasGrant = false
            entry.scheduler.charge(.move, bytes: bytes, step: .onLoop)
        }
    }

    private func requestGrant(for shard: ShardID) {
        guard let waiting = kept[shard], !waiting.isPaused, waiting.request?.isWaiting != true
        else { return }
        let request = waiting.scheduler.request(.move) { [unowned self] _ in
            kept.update(shard) { $0.hasGrant = true }
            guard let entry = kept[shard] else { return }
            tick(entry)
            // End the grant now: the worker may be waiting for a response, which must not hold up the scheduler's next
            // request.
            entry.scheduler.charge(.move, bytes: 0)
        }
        kept.update(shard) { $0.request = request }
    }

    // MARK: Reports

    private func updateReport(_ held: HeldRange, _ ranges: RangeStore, _ worker: AntiEntropyWorker?)
    {
        let shard = held.shard.id
        let report = RangeReport(
            shard: shard, epoch: held.core.epoch, isFilled: worker?.isFilled ?? false,
            kept: held.isHintReplica ? UInt32(clamping: ranges.recordCount(of: shard)) : 0,
            oldestDelete: ranges.oldestDelete(in: shard)?.time ?? 0, silent: worker?.silent ?? [])
        guard reports[shard]?.report != report || reports[shard]?.replica != held.core.id else {
            return
        }
        reports.set((held.core.id, report), for: shard)
        changed.append(shard)
    }

    /// Returns the reports of the replica's shards that have changed since the last heartbeats. With `all`, it returns
    /// every report, for a controller that has none yet.
    func reports(of replica: ReplicaID, all: Bool) -> [RangeReport] {
        guard all else {
            return changed.compactMap { reports[$0] }.filter { $0.replica == replica }
                .map(\.report)
        }
        return reports.elements.filter { $0.replica == replica }.map(\.report)
    }

    /// Clears the list of changed reports. Call it after heartbeats have carried them.
    func forgetChanges() { changed.removeAll(keepingCapacity: true) }

    /// Whether this node's replica should run the shard's anti-entropy, because no owner with precedence over it is
    /// reachable from here.
    private func isFirst(_ held: HeldRange) -> Bool {
        held.placement.runsAntiEntropy(held.core.id) {
            node(of: $0, held).map(context.peers.isOpen) ?? false
        }
    }

    /// The node that hosts a replica of the shard. It may belong to another group while the shard moves.
    private func node(of replica: ReplicaID, _ held: HeldRange) -> NodeID? {
        func host(in group: Group) -> NodeID? {
            group.placements.first { $0.replica == replica }?.node
        }
        return context.cluster.map.groups[held.shard.group].flatMap(host)
            ?? context.cluster.map.groups.elements.lazy.filter { !$0.isRaftGroup }.compactMap(host)
            .first
    }
}

extension QuorumRequest.Content {
    /// The bytes to charge against the copy rate for this request, or nil if it is not charged. They include a fixed
    /// overhead, because many small requests cost more than their bytes.
    fileprivate var copiedBytes: Int? {
        switch self {
        case .key(_, .store(let record, _)):
            record.values.reduce(256) { $0 + $1.bytes.count }
        case .key: 256
        case .fill(let entries, _, _) where entries.isEmpty: nil
        case .copies(let entries), .fill(let entries, _, _), .refill(let entries, _):
            entries.reduce(0) { bytes, entry in
                entry.record.values.reduce(bytes + entry.key.count + 64) { $0 + $1.bytes.count }
            }
        case .compare: 4 << 10
        case .page, .kept, .step: nil
        }
    }
}
