import KVBase
import ShardCore

/// The current state of a shard and its replicas, as a `TableVerification` needs it.
struct VerifiedShard {
    struct Replica: Hashable, Sendable {
        var id: ReplicaID
        var node: NodeID
        var nodeName: String
        /// Identifies the node's process. A restart discards the digests in progress.
        var incarnation: UInt64
    }

    var shard: Shard
    var tableName: String
    /// The replicas that run and have all their records.
    var liveReplicas: [Replica]
    /// The number of replicas, including those that are not live.
    var replicaCount: Int
    /// The node of the group's leader, or nil unless that leader is serving.
    var leader: NodeID?
    /// The leader's applied index. Any digest that is requested now has a higher index.
    var appliedIndex: LogIndex
    /// The latest digest of each replica, in the shard's current group and epoch.
    var digests: [ShardDigest]
    /// Another operation that changes the shard or needs digests of it. A replica computes only one
    /// digest of a shard at a time.
    var competitor: OperationID?
    /// How long to wait for the shard's digests after the first request, before requesting them again.
    var patience: Nanoseconds
    /// Whether the table holds a Redis database, so that its collections are checked. Other tables
    /// may be partial copies of one.
    var isOfDatabase = true
}

/// The cluster state that a table verification reads.
protocol VerifiedCluster {
    /// The shards of all active tables except quorum tables, in any order.
    var verifiableShards: [Shard] { get }
    var quorumTableCount: Int { get }
    var verdicts: ReplicaVerdicts { get }
    /// Whether a verification that an operator asked for is running.
    var hasRequestedVerification: Bool { get }

    /// Returns the shard's current state, or nil unless it is one of `verifiableShards`.
    func verifiedShard(_ id: ShardID) -> VerifiedShard?
}

/// Verifies live tables: the replicas of each shard digest it at one log position, and check its collections.
///
/// Each shard goes from waiting through `requested` and `reading` to `finished`. A disturbance, such as a move or a new
/// replica, only sends it back to waiting, so a finding always rests on digests of one log position.
///
/// Only `record` is durable. A new controller starts from it, and repeats the shards that were in progress.
struct TableVerification: OperationMachine {
    private struct Attempt: Sendable {
        enum Step: Sendable {
            /// The leader has not confirmed the command yet.
            case requested
            case reading
        }

        let shard: Shard
        let replicas: [VerifiedShard.Replica]
        /// The log index that was applied when this attempt began. Only digests above it count.
        let appliedIndex: LogIndex
        let startedAt: Instant
        var step = Step.requested
    }

    private enum Status {
        case waiting(String)
        case disturbed
        case timedOut
        case finished(VerificationRecord.ShardResult, ReplicaVerdicts.Verdict?)
    }

    /// The number of shards at the front of the queue that may be verified out of order. Their results wait in memory.
    private static let windowShards = 64
    private static let confirmationTimeout = Nanoseconds.seconds(2)
    private static let storeInterval = Nanoseconds.seconds(2)

    private(set) var record: VerificationRecord
    /// What the first unfinished shard is waiting for, as text for operators, or empty.
    private(set) var note = ""
    /// The remaining shards in the order of tables and keys, as of the last time that they were listed.
    private var queue: ArraySlice<ShardID>?
    private var attempts = SortedRecords<ShardID, Attempt>()
    private var results: [ShardID: VerificationRecord.ShardResult] = [:]
    /// The number of timeouts of each shard. A new request cancels the digests in progress, so each
    /// timeout doubles the next wait.
    private var timeouts: [ShardID: UInt64] = [:]
    private var storedShardCount: UInt64
    /// When the record was last stored, or else when this controller first ran the operation.
    private var storedAt: Instant?

    init(_ record: VerificationRecord) {
        self.record = record
        storedShardCount = record.shardCount
    }

    var isComplete: Bool { queue?.isEmpty == true }

    var percent: Int {
        guard let remaining = queue?.count, remaining > 0 else { return 0 }
        return Int(record.shardCount * 100 / (record.shardCount + UInt64(remaining)))
    }

    // MARK: Events

    mutating func advance(
        _ operation: OperationSnapshot, in cluster: some VerifiedCluster, now: Instant
    ) -> [OperationAction] {
        let storedAt = self.storedAt ?? now
        self.storedAt = storedAt
        if operation.record.isPeriodicVerification, cluster.hasRequestedVerification {
            // The digests in progress are not cancelled, because they may be those of the other verification by now.
            attempts = SortedRecords()
            return []
        }
        var actions =
            operation.record.isPaused ? suspend(in: cluster) : inspectShards(in: cluster, now: now)
        var next = operation.record
        next.verification = record
        if isComplete {
            actions += suspend(in: cluster) + [end(next, in: cluster)]
        } else if record.shardCount != storedShardCount, now - storedAt >= Self.storeInterval {
            (storedShardCount, self.storedAt) = (record.shardCount, now)
            actions.append(.store(OperationChange(record: next)))
        }
        return actions + [.note(note)]
    }

    /// Records that a leader accepted the request for a shard's digests. A refused request is repeated after its
    /// timeout.
    mutating func commandEnded(
        _ outcome: CommandOutcome, about subject: PendingCommands.Subject,
        _ operation: OperationSnapshot, in cluster: some VerifiedCluster, now: Instant
    ) -> [OperationAction] {
        if case .shard(let shard) = subject, outcome.error == nil {
            attempts.update(shard) { $0.step = .reading }
        }
        return []
    }

    mutating func cancel(
        _ operation: OperationSnapshot, in cluster: some VerifiedCluster, now: Instant
    ) -> [OperationAction] {
        var next = operation.record
        next.verification = record
        let outcome = "stopped by the operator; \(record.summary)"
        return suspend(in: cluster) + [.end(next, as: .cancelled, outcome)]
    }

    private func end(_ operation: OperationRecord, in cluster: some VerifiedCluster)
        -> OperationAction
    {
        if let name = record.tableName, record.nextTable <= record.lastTable {
            return .end(operation, as: .failed, "table \(name) was dropped during the verification")
        }
        let skipped = record.tableName == nil ? cluster.quorumTableCount : 0
        let remark =
            skipped == 0
            ? "" : "; skipped \(plural(skipped, "quorum table")), which anti-entropy repairs"
        return .end(
            operation, as: record.findings.isEmpty ? .done : .failed, record.summary + remark)
    }

    // MARK: Attempts

    private mutating func inspectShards(in cluster: some VerifiedCluster, now: Instant)
        -> [OperationAction]
    {
        var actions: [OperationAction] = []
        var notes: [ShardID: String] = [:]
        for attempt in Array(attempts.elements) {
            let id = attempt.shard.id
            switch status(of: attempt, cluster.verifiedShard(id), cluster.verdicts, now: now) {
            case .waiting(let text):
                notes[id] = text
                continue
            case .disturbed: break
            case .timedOut: timeouts[id, default: 0] += 1
            case .finished(let result, let verdict):
                (results[id], timeouts[id]) = (result, nil)
                if let verdict { actions.append(.verdict(verdict, attempt.shard.group)) }
            }
            attempts.remove(id)
            actions.append(.forgetCommands(about: .shard(id)))
        }
        recordResults(in: cluster)
        actions += beginAttempts(in: cluster, notes: &notes, now: now)
        note = queue?.first.flatMap { id in notes[id].map { "shard \(id): \($0)" } } ?? ""
        return actions
    }

    /// Cancels the digests in progress when the operation pauses or ends. The replicas would
    /// otherwise keep reading, and hold their views of the engines.
    mutating func suspend(in cluster: some VerifiedCluster) -> [OperationAction] {
        defer { (attempts, note) = (SortedRecords(), "") }
        return attempts.elements.flatMap { attempt -> [OperationAction] in
            // Stopping would also end the copy or the digests of a competitor.
            let current = cluster.verifiedShard(attempt.shard.id)
            let isOwn = current?.shard == attempt.shard && current?.competitor == nil
            return (isOwn ? [.holdAllReplicas(attempt.shard.id, in: attempt.shard.group)] : [])
                + [.forgetCommands(about: .shard(attempt.shard.id))]
        }
    }

    // MARK: Order

    /// Adds the results of the finished shards at the front of the queue to `record`, in order, and removes those
    /// shards from the queue.
    private mutating func recordResults(in cluster: some VerifiedCluster) {
        if queue == nil { listShards(in: cluster) }
        while let id = queue?.first {
            guard let shard = results[id]?.shard ?? cluster.verifiedShard(id)?.shard,
                record.isNext(shard)
            else {
                // A split, a merge or a drop has changed the shards.
                results[id] = nil
                return listShards(in: cluster)
            }
            guard let result = results.removeValue(forKey: id) else { return }
            record.add(result)
            queue?.removeFirst()
            // The upper half of a split may be missing from the queue.
            let following = queue?.first.flatMap { cluster.verifiedShard($0)?.shard.table }
            if following == nil || shard.range.end != nil && following != shard.table {
                listShards(in: cluster)
            }
        }
    }

    private mutating func listShards(in cluster: some VerifiedCluster) {
        let remaining = cluster.verifiableShards.filter(record.awaits).sorted {
            $0.table == $1.table
                ? compareBytes($0.range.start, $1.range.start) < 0 : $0.table < $1.table
        }
        queue = remaining.map(\.id)[...]
        let window = Set(remaining.prefix(Self.windowShards).map(\.id))
        results = results.filter { window.contains($0.key) }
    }

    /// Requests digests of the next shards, such that each node reads one shard at a time.
    private mutating func beginAttempts(
        in cluster: some VerifiedCluster, notes: inout [ShardID: String], now: Instant
    ) -> [OperationAction] {
        var busyNodes = Set(attempts.elements.flatMap { $0.replicas.map(\.node) })
        var actions: [OperationAction] = []
        for id in queue?.prefix(Self.windowShards) ?? []
        where results[id] == nil && attempts[id] == nil {
            guard let current = cluster.verifiedShard(id) else { continue }
            let nodes = current.liveReplicas.map(\.node)
            if let competitor = current.competitor {
                notes[id] = "operation \(competitor) is in progress on it"
            } else if current.leader == nil {
                notes[id] = "group \(current.shard.group) has no serving leader"
            } else if let leader = current.leader, busyNodes.isDisjoint(with: nodes) {
                busyNodes.formUnion(nodes)
                let newest = current.digests.map(\.index).max() ?? .none
                attempts.set(
                    Attempt(
                        shard: current.shard, replicas: current.liveReplicas,
                        appliedIndex: max(current.appliedIndex, newest), startedAt: now), for: id)
                let inspect = NodeCommand.Action.shard(
                    current.shard.group, .inspect(id, current.shard.epoch))
                actions.append(.request(inspect, to: leader, about: .shard(id)))
            }
        }
        return actions
    }

    // MARK: One shard

    private func status(
        of attempt: Attempt, _ current: VerifiedShard?, _ verdicts: ReplicaVerdicts, now: Instant
    ) -> Status {
        guard let current, current.shard == attempt.shard, current.competitor == nil else {
            return .disturbed
        }
        let fresh = current.digests.filter { $0.index > attempt.appliedIndex }
        let index = fresh.map(\.index).max()
        let digests = fresh.filter { $0.index == index }
        let missing = current.liveReplicas.filter { replica in
            !digests.contains { $0.replica == replica.id }
        }
        // The request of another operation has replaced this one, or a replica came too late for it.
        guard digests.allSatisfy({ $0.collections != nil }),
            missing.allSatisfy(attempt.replicas.contains)
        else { return .disturbed }
        if missing.isEmpty, let finished = Self.compare(digests, of: current, verdicts) {
            return finished
        }
        let wait = attempt.step == .requested ? Self.confirmationTimeout : current.patience
        guard now - attempt.startedAt < wait * (1 << min(timeouts[attempt.shard.id] ?? 0, 8)) else {
            return .timedOut
        }
        return .waiting(
            missing.isEmpty
                ? "only \(current.liveReplicas.count) of \(current.replicaCount) replicas are live"
                : "reading on \(missing.map(\.nodeName).joined(separator: ", "))")
    }

    /// Compares digests of one log position. Returns nil unless a majority of the group's replicas has reported one.
    private static func compare(
        _ digests: [ShardDigest], of current: VerifiedShard, _ verdicts: ReplicaVerdicts
    ) -> Status? {
        let compared = current.liveReplicas.compactMap { replica in
            digests.first { $0.replica == replica.id }.map { (node: replica.nodeName, digest: $0) }
        }
        let majority = DigestTally(
            compared.map(\.digest), on: current.shard, of: current.replicaCount, verdicts
        ).majority
        guard compared.count > current.replicaCount / 2,
            let common = majority ?? compared.first?.digest, let collections = common.collections
        else { return nil }
        let others = compared.filter { !$0.digest.hasSameRecords(as: common) }
        let differing = majority == nil && !others.isEmpty ? compared : others
        let (id, replicas) = (current.shard.id, differing.map(\.digest.replica))
        let divergence = DataFindings.Divergence(
            table: current.tableName, shard: id, group: current.shard.group,
            nodes: differing.map(\.node).sorted(), hasMajority: majority != nil)
        let result = VerificationRecord.ShardResult(
            shard: current.shard, tableName: current.tableName, records: common.records,
            collections: current.isOfDatabase ? collections : CollectionReport(),
            divergence: differing.isEmpty ? nil : divergence,
            lacksReplicas: compared.count < current.replicaCount)
        if majority != nil || differing.isEmpty && !result.lacksReplicas {
            return .finished(result, .decided(id, outvoted: replicas))
        }
        return .finished(result, differing.isEmpty ? nil : .disputed(id, among: replicas))
    }
}

extension OperationStatus {
    public var verifiedPercent: Int { (machine as? TableVerification)?.percent ?? 0 }
}
