import KVBase
import ShardCore

/// The shards that one step of a restore or drill works on, a limited number at a time. It is not durable: a new
/// controller repeats the commands, which are idempotent.
struct RestoreProgress: Sendable {
    struct Part: Sendable {
        enum Phase: Sendable {
            /// The group creates the shard, and starts to read its records from the backup if it has any.
            case creating
            case copying
            case verifying
            case finishing
            /// The restore was aborted, and the group promises to refuse the shard.
            case declining
        }

        let shard: ShardID
        /// The shard's own recovery point, if it has one. In a drill, it also describes the expected records.
        var proof: ShardRestorePoint?
        var phase: Phase
        /// When the phase began.
        var since = Instant.origin
        /// When to send the phase's command again. It is `origin` until the command was first sent.
        var sendAgainAt = Instant.origin
        var isConfirmed = false
        /// The shard's epoch and the leader's applied index when digests were requested. Only digests of this epoch
        /// above this index count.
        var verified: (epoch: Epoch, above: LogIndex)?
        /// The owner that was last told to read a quorum shard from the backup.
        var reader: ReplicaID?
        fileprivate var digestTimeouts = 0

        init(_ shard: ShardID, _ phase: Phase, proof: ShardRestorePoint? = nil) {
            self.shard = shard
            self.phase = phase
            self.proof = proof
        }
    }

    /// How many shards may be in progress at a time.
    struct Limit {
        var perGroup: Int
        var total: Int
    }

    /// The shards whose work has not begun, in reverse order.
    var waiting: [Part]
    private(set) var running = SortedRecords<ShardID, Part>()
    /// The digest and recovery point that a drill has recorded for each live shard, with the shard's epoch at that
    /// time.
    var restorePoints = SortedRecords<ShardID, (epoch: Epoch, proof: ShardRestorePoint)>()
    /// The number of restored records, or nil if a previous controller counted some of them.
    var records: UInt64?
    /// The total size of the shards that have been restored completely.
    var bytes: UInt64 = 0

    init(_ parts: [Part], countsRecords: Bool = false) {
        waiting = parts.reversed()
        records = countsRecords ? 0 : nil
    }

    init(restoring work: RestoreRecord, in shards: Shards) {
        let all = shards.elements.filter { $0.table == work.table }
        let parts = all.enumerated().filter { $0.element.state == .creating }.map {
            Part(
                $0.element.id, .creating,
                proof: work.restorePoints.isEmpty ? nil : work.restorePoints[$0.offset])
        }
        self.init(parts, countsRecords: parts.count == all.count)
    }

    init(declining work: RestoreRecord, in cluster: some TableRestoreCluster) {
        // The owners of a quorum shard hold it like that of any table, and drop it with the table.
        let shards = cluster.shards.elements.filter {
            $0.table == work.table && $0.state == .creating && cluster.owners[$0.id] == nil
        }
        self.init(shards.map { Part($0.id, .declining) })
    }

    var parts: [Part] { Array(running.elements) }

    /// The number of shards whose records are being copied from the backup now.
    var copyingCount: Int { running.elements.count { $0.phase == .copying } }

    var isDone: Bool { waiting.isEmpty && running.isEmpty }

    /// About when the last shard's copy ended, or nil while a shard is still to be copied.
    var copiedAt: Instant? {
        let isCopied = parts.allSatisfy { $0.phase == .verifying || $0.phase == .finishing }
        return waiting.isEmpty && isCopied ? parts.map(\.since).max() : nil
    }

    /// Returns how many of the `total` bytes add verification time to the time estimate. Once a shard is finished, the
    /// measured copy rate includes the verifications between copies, so only the last ones are counted.
    func bytesToVerify(of total: UInt64) -> UInt64 {
        guard bytes > 0 else { return total }
        return (total - min(total, bytes)).share(
            UInt64(running.count), of: UInt64(running.count + waiting.count))
    }

    mutating func begin(_ part: Part, now: Instant) {
        var part = part
        part.since = now
        running.set(part, for: part.shard)
    }

    mutating func update(_ shard: ShardID, _ body: (inout Part) -> Void) {
        running.update(shard, body)
    }

    mutating func count(records added: UInt64, bytes addedBytes: UInt64) {
        records? += added
        bytes += addedBytes
    }

    /// Returns the bytes and records restored so far, in complete shards and those in progress.
    func measurement(in shards: Shards) -> OperationAction.Measurement {
        let reports = running.elements.filter { $0.phase != .finishing }
            .compactMap { shards.copies[$0.shard] }
        return .restored(
            bytes: reports.reduce(bytes) { $0 + $1.bytes },
            records: records.map { reports.map(\.records).reduce($0, +) } ?? 0,
            isThrottled: reports.contains(where: \.isThrottled))
    }

    // MARK: Phases

    /// Starts work on as many waiting shards as `limit` allows.
    mutating func admit(_ limit: Limit, in shards: Shards, now: Instant) {
        guard !waiting.isEmpty, running.count < limit.total else { return }
        // For look-up only.
        var counts: [GroupID: Int] = [:]
        for part in running.elements {
            counts[shards[part.shard]?.group ?? .none, default: 0] += 1
        }
        var remaining: [Part] = []
        for part in waiting.reversed() {
            let group = shards[part.shard]?.group ?? .none
            if running.count < limit.total, counts[group] ?? 0 < limit.perGroup {
                counts[group, default: 0] += 1
                begin(part, now: now)
            } else {
                remaining.append(part)
            }
        }
        waiting = remaining.reversed()
    }

    mutating func enter(_ phase: Part.Phase, _ shard: ShardID, now: Instant) -> [OperationAction] {
        running.update(shard) { part in
            let isRepeated = phase == .verifying && part.phase == phase
            part.digestTimeouts = isRepeated ? part.digestTimeouts + 1 : 0
            part.phase = phase
            part.since = now
            part.sendAgainAt = .origin
            part.isConfirmed = false
            part.verified = nil
        }
        return [.forgetCommands(about: .shard(shard)), .wake]
    }

    mutating func end(_ shard: ShardID) -> OperationAction {
        running.remove(shard)
        return .forgetCommands(about: .shard(shard))
    }

    // MARK: Commands

    /// Sends the command of the shard's phase when it is due: to `node`, or else to the group's leader.
    mutating func send(
        _ command: NodeCommand.Action, for shard: Shard, to node: NodeID? = nil,
        in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        guard let part = running[shard.id], now >= part.sendAgainAt else { return [] }
        guard let node = node ?? cluster.serving(shard.group) else {
            return [.noLeader(of: shard.group)]
        }
        update(shard.id) { $0.sendAgainAt = now + cluster.settings.commandTimeout }
        return [.request(command, to: node, about: .shard(shard.id))]
    }

    mutating func requestDigests(
        of shard: Shard, checksCollections: Bool = false, in cluster: some TableRestoreCluster,
        now: Instant
    ) -> [OperationAction] {
        update(shard.id) {
            $0.verified = $0.verified ?? (shard.epoch, cluster.leaderApplied(of: shard.group))
        }
        let command: ShardCommand =
            checksCollections ? .inspect(shard.id, shard.epoch) : .verify(shard.id, shard.epoch)
        return send(.shard(shard.group, command), for: shard, in: cluster, now: now)
    }

    /// Waits for the shard's digests, and requests them again after a timeout. A new request cancels the digests in
    /// progress, so each timeout is twice as long as the last: a large shard needs minutes.
    mutating func awaitDigests(
        of shard: Shard, note: String, in cluster: some TableRestoreCluster, now: Instant
    ) -> [OperationAction] {
        guard let part = running[shard.id],
            now - part.since
                >= cluster.digestPatience(for: shard) * (4 << UInt64(min(part.digestTimeouts, 8)))
        else { return [.note(note)] }
        return [.note(note)] + enter(.verifying, shard.id, now: now)
    }

    /// Returns the actions that stop background work while the operation is paused. They cancel verifications, which
    /// restart afterwards, and pause the copies that a previous controller started. `isDue` means that the pause
    /// commands must be repeated.
    mutating func hold(isDue: Bool, in cluster: some TableRestoreCluster, now: Instant)
        -> [OperationAction]
    {
        let verifying = parts.filter { $0.phase == .verifying }
        var actions: [OperationAction] = []
        for part in verifying {
            begin(Part(part.shard, .verifying, proof: part.proof), now: now)
            if part.sendAgainAt != .origin {
                actions.append(.forgetCommands(about: .shard(part.shard)))
            }
        }
        guard isDue || !actions.isEmpty else { return [] }
        for part in verifying + waiting.filter({ cluster.shards.copies[$0.shard] != nil }) {
            // A drill must not pause the move of a live shard.
            guard let shard = cluster.shards[part.shard], cluster.owners[shard.id] == nil,
                cluster.operations.working(on: shard.id) == nil
            else { continue }
            actions.append(.holdAllReplicas(shard.id, in: shard.group))
        }
        return actions + [.scheduleHold]
    }
}
