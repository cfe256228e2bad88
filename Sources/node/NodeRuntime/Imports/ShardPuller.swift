import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

/// Pulls the slices of one importing shard, one at a time. Owned by the loop.
final class ShardPuller {
    /// Receives the blocks, or nil if no source has responded.
    typealias Completion = (ShardBlocks?) -> Void

    private unowned let replica: any HostedReplica
    private let services: ImportServices
    /// The shard as it was when the transfer began, so its cursor is outdated.
    private let owned: OwnedShard
    private(set) var sources = SliceSources()
    private var request: IORequest?
    /// The pull that is waiting for an I/O grant at move priority, kept so that `expedite` can raise its priority.
    private var throttled: (query: SliceQuery, completion: Completion)?
    private var task: TransferTask?
    private var problem = "cannot copy the shard: no replica of the source group is known"
    /// What the last log message of `giveUp` said: true for a copy through the Raft log, and false for a stalled copy.
    /// It is nil if there was none since the last successful pull. This avoids repeating the message.
    private var noticedLogging: Bool?

    private var context: NodeContext { services.context }

    init(_ owned: OwnedShard, for replica: any HostedReplica, _ services: ImportServices) {
        self.services = services
        self.owned = owned
        self.replica = replica
    }

    /// Pulls the next records once the disk's scheduler allows it, and then calls back unless it was cancelled.
    func pull(_ query: SliceQuery, then completion: @escaping Completion) {
        // While a follower's log waits for a slice, its group is one replica short.
        start(query, as: query.loggedIn == Term.none ? .move : .repair, completion)
    }

    /// Raises a waiting pull to repair priority, because the replica's log has begun to wait for this import.
    func expedite() {
        guard let (query, completion) = throttled else { return }
        request?.cancel()
        start(query, as: .repair, completion)
    }

    func cancel() {
        throttled = nil
        request?.cancel()
        task?.cancel()
    }

    private func start(_ query: SliceQuery, as kind: IOClass, _ completion: @escaping Completion) {
        throttled = kind == .move ? (query, completion) : nil
        request = replica.disk.scheduler.request(kind) { [weak self] grant in
            guard let self else { return }
            throttled = nil
            if replica.isLeader, case .importing(.archive(let records), _, _) = owned.phase {
                read(records, query, bytesMax: grant.bytes, completion)
            } else {
                let limit = query.isForLog ? RecordBlock.bytesTarget : grant.bytes
                ask(query, as: kind, bytesMax: min(limit, grant.bytes), completion)
            }
        }
    }

    private func read(
        _ records: ArchivedRecords, _ query: SliceQuery, bytesMax: Int,
        _ completion: @escaping Completion
    ) {
        let scheduler = replica.disk.scheduler
        let finish: Completion = { pulled in
            scheduler.charge(.move, bytes: pulled?.summary.cost ?? 0)
            completion(pulled)
        }
        task = services.archiveReads.pull(
            records, for: owned, of: replica.group, from: query.from, bytesMax: bytesMax,
            then: finish)
        if task == nil { finish(nil) }
    }

    private func ask(
        _ query: SliceQuery, as kind: IOClass, bytesMax: Int, _ completion: @escaping Completion
    ) {
        guard let source = sources.choose(from: candidates(), now: context.now) else {
            replica.disk.scheduler.charge(kind, bytes: 0, peer: nil)
            if sources.isExhausted(at: context.now) { giveUp(query) }
            return completion(nil)
        }
        task = services.transfers.pull(
            .shard, of: source.group, query: query.encoded(), bytesMax: bytesMax, from: source.node,
            into: replica.disk
        ) { [weak self] result in
            guard let self else { return }
            do throws(DatabaseError) {
                let pulled = try result.get()
                let checked = try ShardBlocks(pulled, answering: query, in: owned.shard.range)
                replica.disk.scheduler.charge(
                    kind, bytes: checked.summary.cost, peer: pulled.sourceLimit,
                    step: query.isForLog ? .onLoop : .budgeted)
                sources.didSucceed()
                noticedLogging = nil
                completion(checked)
            } catch {
                let isOrigin = owned.isRestoring || source.group != replica.group
                if isOrigin { problem = error.message }
                sources.didFail(source, with: isOrigin ? error.code : nil)
                ask(query, as: kind, bytesMax: bytesMax, completion)
            }
        }
    }

    /// Logs that no source can send the slices, and requests a snapshot if this follower's log is waiting for them.
    /// Pulls go on, since a source may return before the snapshot is complete.
    private func giveUp(_ query: SliceQuery) {
        let fields = [
            LogField("shard", query.shard), LogField("group", replica.group),
            LogField("reason", problem),
        ]
        let isLogging = replica.isLeader && sources.refuseSlices(at: context.now)
        if exchange(&noticedLogging, with: isLogging) != isLogging {
            context.log.notice(
                isLogging
                    ? "direct shard copy is not possible: copying the remaining records through the Raft log"
                    : "a shard copy is stalled: no source replica can send its records", fields)
        }
        if query.loggedIn != Term.none { services.snapshots.requestSnapshot() }
    }

    private func candidates() -> [SliceSource] {
        let map = context.cluster.map
        let own = Member(replica: replica.id, node: context.cluster.node)
        let peers = SliceSources.peers(
            of: own, in: replica.core.membership, leader: replica.leaderNode
        ).map { SliceSource(group: replica.group, node: $0) }
        guard case .importing(.group(let former), _, _) = owned.phase else { return peers }
        let nodes = SliceSources.formerOwners(
            (map.groups[former]?.placements ?? []).map(\.node), for: own,
            isLocalFenced: services.replicas.replica(of: former)?.isFenced(
                owned.shard.id, for: owned.shard.epoch),
            isNear: { map.nodes[$0]?.zone == map.nodes[own.node]?.zone })
        return nodes.map { SliceSource(group: former, node: $0) } + peers
    }
}
