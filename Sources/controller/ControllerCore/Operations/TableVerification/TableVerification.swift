// Verifies live tables: the replicas of each shard digest it at one log position, and check its collections.
//
// Each shard goes from waiting over `requested` and `reading` to `finished`. Whatever disturbs it, such as a move or a
// new replica, only sends it back to waiting, so a finding always rests on digests of one log position.

import KVBase
import ShardCore

/// What a verification needs to know of a shard now.
struct VerifiedShard {
    struct Replica: Hashable, Sendable {
        var id: ReplicaID
        var node: NodeID
        var nodeName: String
        /// Of the node's process, whose digests end with it.
        var incarnation: UInt64
    }

    var shard: Shard
    var tableName: String
    /// Those that run and have all their records.
    var liveReplicas: [Replica]
    /// Includes the others.
    var replicaCount: Int
    /// Nil unless it is serving.
    var leader: NodeID?
    /// No digest that is requested now has an index at or below this one.
    var appliedIndex: LogIndex
    /// The latest of each replica, in the shard's present group and epoch.
    var digests: [ShardDigest]
    /// An operation that changes the shard or needs digests of it. A replica makes only one at a time.
    var competitor: OperationID?
    /// How long to wait for the digests of the first request.
    var patience: Nanoseconds
    /// Other tables may be partial copies of a database, whose records no command reads as collections.
    var isOfDatabase = true
}

protocol VerifiedCluster {
    /// The shards of the active tables that have a leader, in any order.
    var verifiableShards: [Shard] { get }
    /// Nil unless it is one of `verifiableShards`.
    func verifiedShard(_ id: ShardID) -> VerifiedShard?
}

/// Only `record` is durable. A new controller starts from it, and repeats the shards that were in progress.
struct TableVerification: Sendable {
    enum Action: Hashable, Sendable {
        /// The caller sends the command, and passes its ID to `didSend`.
        case inspect(Shard, leader: NodeID)
        /// The replicas are to stop reading the shard.
        case stop(Shard)
        /// The outcome of the command is no longer awaited.
        case forget(command: UInt64)
    }

    private struct Attempt: Sendable {
        enum Step: Sendable {
            /// The leader has not confirmed the command yet.
            case requested
            case reading
        }

        let shard: Shard
        let replicas: [VerifiedShard.Replica]
        /// Only digests above this index count.
        let appliedIndex: LogIndex
        let startedAt: Instant
        var step = Step.requested
        var command: UInt64?
    }

    private enum Status {
        case waiting(String)
        case disturbed
        case timedOut
        case finished(VerificationRecord.ShardResult)
    }

    /// Shards are verified out of order only within this many, whose results wait in memory.
    private static let windowShards = 64
    private static let confirmationTimeout = Nanoseconds.seconds(2)
    private static let storeInterval = Nanoseconds.seconds(2)

    private(set) var record: VerificationRecord
    /// What the first unfinished shard waits for.
    private(set) var note = ""
    /// The remaining shards in the order of tables and keys, as of the last time that they were listed.
    private var queue: ArraySlice<ShardID>?
    private var attempts = SortedRecords<ShardID, Attempt>()
    private var results: [ShardID: VerificationRecord.ShardResult] = [:]
    /// A new request ends the digests in progress, so each timeout of a shard doubles its next wait.
    private var timeouts: [ShardID: UInt64] = [:]
    private var stored: (shardCount: UInt64, at: Instant)

    init(_ record: VerificationRecord, now: Instant) {
        self.record = record
        stored = (record.shardCount, now)
    }

    var isComplete: Bool { queue?.isEmpty == true }

    var percent: Int {
        guard let remaining = queue?.count, remaining > 0 else { return 0 }
        return Int(record.shardCount * 100 / (record.shardCount + UInt64(remaining)))
    }

    // MARK: Events

    mutating func advance(in cluster: some VerifiedCluster, now: Instant) -> [Action] {
        var actions: [Action] = []
        var notes: [ShardID: String] = [:]
        for attempt in Array(attempts.elements) {
            let id = attempt.shard.id
            switch status(of: attempt, cluster.verifiedShard(id), now: now) {
            case .waiting(let text):
                notes[id] = text
                continue
            case .disturbed: break
            case .timedOut: timeouts[id, default: 0] += 1
            case .finished(let result): (results[id], timeouts[id]) = (result, nil)
            }
            attempts.remove(id)
            if let command = attempt.command { actions.append(.forget(command: command)) }
        }
        recordResults(in: cluster)
        actions += beginAttempts(in: cluster, notes: &notes, now: now)
        note = queue?.first.flatMap { id in notes[id].map { "shard \(id): \($0)" } } ?? ""
        return actions
    }

    mutating func didSend(_ command: UInt64, for shard: ShardID) {
        attempts.update(shard) { $0.command = command }
    }

    /// A refused command is repeated after its timeout.
    mutating func observe(_ outcome: CommandOutcome) {
        guard let attempt = attempts.elements.first(where: { $0.command == outcome.id }) else {
            return
        }
        attempts.update(attempt.shard.id) {
            $0.command = nil
            if outcome.error == nil { $0.step = .reading }
        }
    }

    /// For a pause or the end. The replicas would otherwise keep reading, and hold their views of the engines.
    mutating func suspend(in cluster: some VerifiedCluster) -> [Action] {
        defer { (attempts, note) = (SortedRecords(), "") }
        return attempts.elements.flatMap { attempt -> [Action] in
            // Stopping would also end the copy or the digests of a competitor.
            let current = cluster.verifiedShard(attempt.shard.id)
            let isOwn = current?.shard == attempt.shard && current?.competitor == nil
            return (isOwn ? [.stop(attempt.shard)] : [])
                + (attempt.command.map { [.forget(command: $0)] } ?? [])
        }
    }

    /// The record, if it has advanced and was not stored recently.
    mutating func takeRecordToStore(now: Instant) -> VerificationRecord? {
        guard record.shardCount != stored.shardCount, now - stored.at >= Self.storeInterval else {
            return nil
        }
        stored = (record.shardCount, now)
        return record
    }

    // MARK: Order

    /// Adds the results at the front of the queue to the record.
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

    /// Each node reads one shard at a time.
    private mutating func beginAttempts(
        in cluster: some VerifiedCluster, notes: inout [ShardID: String], now: Instant
    ) -> [Action] {
        var busyNodes = Set(attempts.elements.flatMap { $0.replicas.map(\.node) })
        var actions: [Action] = []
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
                actions.append(.inspect(current.shard, leader: leader))
            }
        }
        return actions
    }

    // MARK: One shard

    private func status(of attempt: Attempt, _ current: VerifiedShard?, now: Instant) -> Status {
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
        if missing.isEmpty, let result = Self.compare(digests, of: current) {
            return .finished(result)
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

    /// `digests`: of one log position. Nil unless a majority of the group's replicas has one.
    private static func compare(_ digests: [ShardDigest], of current: VerifiedShard)
        -> VerificationRecord.ShardResult?
    {
        let compared = current.liveReplicas.compactMap { replica in
            digests.first { $0.replica == replica.id }.map { (node: replica.nodeName, digest: $0) }
        }
        func votes(for digest: ShardDigest) -> Int {
            compared.count { $0.digest.hasSameRecords(as: digest) }
        }
        guard compared.count > current.replicaCount / 2,
            let common = compared.map(\.digest).max(by: { votes(for: $0) < votes(for: $1) }),
            let collections = common.collections
        else { return nil }
        let hasMajority = votes(for: common) > current.replicaCount / 2
        let differing = compared.filter { !hasMajority || !$0.digest.hasSameRecords(as: common) }
        let divergence = DataFindings.Divergence(
            table: current.tableName, shard: current.shard.id, group: current.shard.group,
            nodes: differing.map(\.node).sorted(), hasMajority: hasMajority)
        return VerificationRecord.ShardResult(
            shard: current.shard, tableName: current.tableName, records: common.records,
            collections: current.isOfDatabase ? collections : CollectionReport(),
            divergence: differing.isEmpty ? nil : divergence,
            lacksReplicas: compared.count < current.replicaCount)
    }
}
