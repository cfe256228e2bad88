// Carries out the pulls of one import: waits for the disk's scheduler, and finds a source.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import SystemdSupport

/// One pull at a time. Owned by the loop.
final class ShardPuller {
    /// Nil: no source has answered.
    typealias Completion = (ShardBlocks?) -> Void

    private unowned let replica: GroupReplica
    /// Its cursor is not kept up to date.
    private let owned: OwnedShard
    private var sources = SliceSources()
    private var request: IORequest?
    private var task: TransferTask?
    private var problem = "no replica of the source is known"
    private var hasWarned = false
    /// Since the last successful pull.
    private var wasRefused = false
    /// As the leader, it found that the former owner refuses slices and that no peer has any more.
    private(set) var needsLog = false

    init(_ owned: OwnedShard, for replica: GroupReplica) {
        self.owned = owned
        self.replica = replica
    }

    /// Calls back later, unless it is cancelled.
    func pull(_ query: SliceQuery, then completion: @escaping Completion) {
        request = replica.disk.scheduler.request(Self.ioClass(of: query)) { [weak self] grant in
            guard let self else { return }
            if replica.isLeader, case .importing(.archive(let records), _, _) = owned.phase {
                read(records, query, bytesMax: grant.bytes, completion)
            } else {
                ask(query, bytesMax: grant.bytes, completion)
            }
        }
    }

    func cancel() {
        request?.cancel()
        task?.cancel()
    }

    /// While a follower's log waits for a slice, its group is one replica short.
    private static func ioClass(of query: SliceQuery) -> IOClass {
        query.loggedIn == Term.none ? .move : .repair
    }

    private func read(
        _ records: ArchivedRecords, _ query: SliceQuery, bytesMax: Int,
        _ completion: @escaping Completion
    ) {
        let scheduler = replica.disk.scheduler
        let finish: Completion = { pulled in
            scheduler.charge(
                .move, bytes: pulled?.summary.cost ?? 0, records: pulled?.summary.records ?? 0)
            completion(pulled)
        }
        task = replica.node.restores.pull(
            records, for: owned, of: replica.group, from: query.from, bytesMax: bytesMax,
            then: finish)
        if task == nil { finish(nil) }
    }

    private func ask(_ query: SliceQuery, bytesMax: Int, _ completion: @escaping Completion) {
        let (node, kind) = (replica.node, Self.ioClass(of: query))
        guard let source = sources.choose(from: candidates(), now: node.now) else {
            replica.disk.scheduler.charge(kind, bytes: 0, peer: nil)
            if sources.isExhausted(at: node.now) { giveUp(query) }
            return completion(nil)
        }
        task = node.transfers.pull(
            .shard, of: source.group, query: query.encoded(), bytesMax: bytesMax, from: source.node,
            into: replica.disk
        ) { [weak self] result in
            guard let self else { return }
            do throws(DatabaseError) {
                let pulled = try result.get()
                let checked = try ShardBlocks(pulled, answering: query, in: owned.shard.range)
                replica.disk.scheduler.charge(
                    kind, bytes: checked.summary.cost, records: checked.summary.records,
                    peer: pulled.load)
                sources.didSucceed()
                (hasWarned, wasRefused, needsLog) = (false, false, false)
                completion(checked)
            } catch {
                let isOrigin = owned.isRestoring || source.group != replica.group
                if isOrigin { problem = error.message }
                if source.group != replica.group, error.code == .refused { wasRefused = true }
                sources.didFail(source, isGone: wasRefused || isOrigin && error.code == .fenced)
                ask(query, bytesMax: bytesMax, completion)
            }
        }
    }

    /// Pulls go on all the same: a source may return before the group is copied.
    private func giveUp(_ query: SliceQuery) {
        let fields = [
            LogField("shard", query.shard), LogField("group", replica.group),
            LogField("reason", problem),
        ]
        if wasRefused, replica.isLeader {
            if !exchange(&needsLog, with: true) {
                replica.node.log.notice("the rest of a shard is copied through the log", fields)
            }
        } else if !exchange(&hasWarned, with: true) {
            replica.node.log.notice("no replica can send the records of a shard", fields)
        }
        if query.loggedIn != Term.none { replica.fills.requestFill() }
    }

    /// The former owner on this node, in this zone, anywhere; then this group's leader and its other members.
    private func candidates() -> [SliceSource] {
        let (node, own, leader) = (replica.node, replica.node.cluster.node, replica.leaderNode)
        let members = replica.core.membership.all.map(\.node).filter { $0 != leader }
        let peers = ([leader] + members).filter { $0 != own && $0 != NodeID.none }
            .map { SliceSource(group: replica.group, node: $0) }
        guard case .importing(.group(let former), _, _) = owned.phase else { return peers }
        let map = node.cluster.map
        var others = (map.groups[former]?.placements ?? []).map(\.node).filter { $0 != own }
        // Each replica starts with a different one, which spreads the reads.
        let first = Int(replica.id.rawValue) % max(1, others.count)
        others = Array(others[first...]) + Array(others[..<first])
        let near = others.filter { map.nodes[$0]?.zone == map.nodes[own]?.zone }
        var nodes = near + others.filter { !near.contains($0) }
        if let local = node.replica(former) {
            nodes.insert(
                own, at: local.isFenced(owned.shard.id, for: owned.shard.epoch) ? 0 : nodes.count)
        }
        return nodes.map { SliceSource(group: former, node: $0) } + peers
    }
}
