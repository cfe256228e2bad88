import KVBase
import NodeCore
import QuorumCore
import ShardCore

/// Restores quorum shards from a backup, each for as long as the controller repeats its command. Owned by the loop.
final class QuorumRestores {
    private struct Work {
        var refill: QuorumRestore
        let shard: ShardID
        let replica: ReplicaID
        let records: ArchivedRecords
        var awaited: [ReplicaID] = []
        var until = Instant.origin
        /// When the last page was stored.
        var movedAt: Instant
        var damage = ""
        var request: IORequest?
    }

    private struct Sent {
        var shard: ShardID
        var start: Bytes
        var replica: ReplicaID
        var epoch: Epoch
        var at: Instant
    }

    /// Request numbers start here. Those of anti-entropy stay below it.
    private static let firstNumber: UInt64 = 1 << 63
    /// The size limit of one page of restored records, in bytes. It keeps a page from having more records than the
    /// pages that anti-entropy sends to a new owner.
    private static let pageBytesMax: UInt32 = 96 << 10
    /// A request is forgotten after this long without a response.
    private static let responseTime = Nanoseconds.seconds(60)
    /// If a shard's restore makes no progress for this long, its report names the owners that have not stored the
    /// current page.
    private static let silenceMax = Nanoseconds.seconds(5)

    /// Sends a request to the replica that it names: directly if that is on this node, and otherwise to the given node.
    var sendRequest: (QuorumRequest, NodeID?) -> Void = { _, _ in }
    private let context: NodeContext
    private let replicas: GroupReplicas
    private let archiveReads: ArchiveReads
    private var works = SortedRecords<ShardID, Work>()
    /// The requests in flight, by number.
    private var sent: [UInt64: Sent] = [:]
    private var lastNumber = QuorumRestores.firstNumber

    init(_ context: NodeContext, replicas: GroupReplicas, archiveReads: ArchiveReads) {
        (self.context, self.replicas, self.archiveReads) = (context, replicas, archiveReads)
    }

    /// Starts or continues the restore of a shard, on the controller's command. Each page of records waits until a
    /// quorum and all `awaited` owners have stored it. Returns an error if `replica` does not hold the shard, and
    /// otherwise nil.
    func advance(
        with shard: ShardID, _ replica: ReplicaID, from records: ArchivedRecords,
        awaited: [ReplicaID]
    ) -> DatabaseError? {
        guard let held = replicas[owner: replica]?.store.ranges?[shard], held.isMember else {
            return DatabaseError(.unavailable, "replica \(replica) does not hold shard \(shard)")
        }
        var work = Work(
            refill: QuorumRestore(of: held.shard.range), shard: shard, replica: replica,
            records: records, movedAt: context.now)
        if let known = works[shard], known.replica == replica { work = known }
        if let progress = held.core.restoreProgress { work.refill.resume(after: progress) }
        (work.awaited, work.until) = (awaited, context.now + NodeCommand.holdTime)
        works.set(work, for: shard)
        step(shard)
        return nil
    }

    /// Continues the restores. Call it every second.
    func tick() {
        let now = context.now
        sent = sent.filter { now - $0.value.at < Self.responseTime }
        for work in works.elements {
            // A paused restore is kept, so that it continues at its cursor.
            if holding(work) == nil || work.refill.cursor == nil && now >= work.until {
                works.remove(work.shard)
            }
        }
        stepAll()
    }

    private func didRead(_ chunk: ArchivedShard.Chunk, of shard: ShardID) {
        guard var work = works[shard], let (replica, held) = holding(work) else { return }
        do throws(DatabaseError) {
            var entries: [RecordPage.Entry] = []
            for record in chunk.records {
                let read = record.withStored { stored in
                    Result { () throws(DatabaseError) in
                        try QuorumRecord(stored, held.policy.conflicts)
                    }
                }
                entries.append(RecordPage.Entry(key: record.routedKey, record: try read.get()))
            }
            work.refill.read(entries, from: chunk.from, to: chunk.to)
            let bytes = entries.reduce(0) { $0 + $1.byteCount }
            replica.disk.scheduler.charge(.move, bytes: bytes, step: .onLoop)
        } catch {
            work.damage = "the backup contains an invalid record: \(error.message)"
        }
        works.set(work, for: shard)
        // With the last chunk a reader is free for another shard.
        stepAll()
    }

    /// Handles an owner's response to a page of restored records. Returns false if the response is for an anti-entropy
    /// worker instead.
    func receive(_ response: QuorumReply) -> Bool {
        guard response.number > Self.firstNumber else { return false }
        guard let asked = sent.removeValue(forKey: response.number) else { return true }
        switch response.content {
        case .key(.stored): break
        // This node's replica may have missed pages, and with them the progress.
        case .refilled(let progress):
            works.update(asked.shard) { $0.refill.resume(after: progress) }
        default: return true
        }
        works.update(asked.shard) {
            $0.refill.stored(from: asked.start, by: asked.replica, in: asked.epoch)
        }
        step(asked.shard)
        return true
    }

    // MARK: Steps

    private func holding(_ work: Work) -> (replica: GroupReplica, held: HeldRange)? {
        guard let replica = replicas[owner: work.replica], !replica.isFailed,
            let held = replica.store.ranges?[work.shard], held.isMember
        else { return nil }
        return (replica, held)
    }

    private func stepAll() {
        for shard in works.elements.map(\.shard) { step(shard) }
    }

    private func step(_ shard: ShardID, isGranted: Bool = false) {
        let now = context.now
        guard var work = works[shard], now < work.until, let (replica, held) = holding(work)
        else { return }
        let before = work.refill.cursor
        work.refill.advance(in: held.placement, held.policy, awaited: work.awaited)
        if work.refill.cursor != before { work.movedAt = now }
        let due = work.refill.due(in: held.placement, now: now)
        works.set(work, for: shard)
        guard let progress = work.refill.progress else { return context.reportSoon() }
        if let due { send(due.entries, after: progress, to: due.owners, held) }
        guard work.refill.wanted != nil, work.damage.isEmpty, replica.disk.lackOfSpareSpace == nil,
            let owned = replica.store.state.shards[shard]
        else { return }
        let scheduler = replica.disk.scheduler
        guard isGranted || scheduler.isReady(.move) else {
            return requestStep(of: work, from: scheduler)
        }
        let chunkBytes = scheduler.chunkBytes(of: .move)
        archiveReads.ask(
            work.records, for: owned, of: replica.group, from: progress.cursor,
            bytesMax: min(UInt32(chunkBytes), Self.pageBytesMax)
        ) { [weak self] in self?.didRead($0, of: shard) }
    }

    private func send(
        _ entries: [RecordPage.Entry], after progress: QuorumRestoreProgress,
        to owners: [ReplicaID],
        _ held: HeldRange
    ) {
        let placements = context.cluster.map.groups[held.shard.group]?.placements ?? []
        for owner in owners {
            lastNumber += 1
            sent[lastNumber] = Sent(
                shard: held.shard.id, start: progress.cursor, replica: owner,
                epoch: held.placement.epoch, at: context.now)
            sendRequest(
                QuorumRequest(
                    number: lastNumber, replica: owner, shard: held.shard.id,
                    epoch: held.placement.epoch, content: .refill(entries, after: progress)),
                placements.first { $0.replica == owner }?.node)
        }
    }

    private func requestStep(of work: Work, from scheduler: DiskScheduler) {
        guard work.request?.isWaiting != true else { return }
        let shard = work.shard
        let request = scheduler.request(.move) { [weak self, unowned scheduler] _ in
            self?.step(shard, isGranted: true)
            // Most shards find all readers busy, and must not hold up those that have one.
            scheduler.charge(.move, bytes: 0)
        }
        works.update(shard) { $0.request = request }
    }

    // MARK: Reports

    /// Returns a description of the invalid record that the restore found in the shard's backup, or nil if it found
    /// none.
    func damage(of shard: ShardID) -> String? {
        works[shard].flatMap { $0.damage.isEmpty ? nil : $0.damage }
    }

    var reports: [CopyReport] {
        works.elements.compactMap { work in
            guard context.now < work.until, let (replica, held) = holding(work) else { return nil }
            var report = CopyReport(
                shard: work.shard, epoch: held.shard.epoch, isWhole: work.refill.cursor == nil,
                bytes: work.refill.bytes, records: work.refill.records,
                isThrottled: replica.disk.scheduler.isThrottled(.move))
            guard !report.isWhole else { return report }
            let lacking = work.refill.lacking(in: held.placement)
            if !work.damage.isEmpty {
                report.problem = work.damage
            } else if !lacking.isEmpty, context.now - work.movedAt >= Self.silenceMax {
                report.problem =
                    "replicas of group \(replica.group) rejected the restored records: replica "
                    + lacking.map { "\($0)" }.joined(separator: ", ")
            } else {
                report.problem =
                    replica.disk.lackOfSpareSpace ?? archiveReads.problem(of: work.shard)
            }
            return report
        }
    }
}
