// Shards without a leader on simulated nodes: what each replica has on disk, and what must hold before the next step.

import KVBase
import QuorumCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

/// One shard on one replica.
struct SimulatedRange {
    var shard: Shard
    var placement: QuorumPlacement
    var state: QuorumReplica
    var policy: QuorumPolicy
    /// Heartbeats since it could begin to fill the newcomer.
    var beats = 0
    var filled = Epoch.none
    /// Until then it tells that it has given the owners a restored shard's records.
    var refilledUntil = Instant.origin
}

extension ClusterSimulation {
    /// Heartbeats that it takes to fill a newcomer.
    private static let fillingBeats = 3

    func hold(
        _ shard: Shard, _ replica: ReplicaID, _ placement: QuorumPlacement, _ policy: QuorumPolicy,
        isFirst: Bool, at index: Int
    ) -> DatabaseError? {
        guard nodes[index].holds(replica) else {
            return DatabaseError(.fenced, "unknown replica")
        }
        var range =
            shells[index].ranges[replica]?[shard.id]
            ?? SimulatedRange(
                shard: shard, placement: placement,
                state: QuorumReplica(id: replica, epoch: placement.epoch, isFirst: isFirst),
                policy: policy)
        guard placement.epoch >= range.state.epoch else { return nil }
        if placement.epoch > range.state.epoch { range.beats = 0 }
        range.state.adopt(placement.epoch)
        range.placement = placement
        shells[index].ranges[replica, default: SortedRecords()].set(range, for: shard.id)
        return nil
    }

    func refill(_ shard: ShardID, _ replica: ReplicaID, at index: Int) -> DatabaseError? {
        guard var range = shells[index].ranges[replica]?[shard] else {
            return DatabaseError(.unavailable, "it does not hold the shard")
        }
        if !holdsCopies { range.refilledUntil = now + NodeCommand.holdTime }
        shells[index].ranges[replica]?.set(range, for: shard)
        return nil
    }

    func refills(of shell: NodeShell) -> [CopyReport] {
        shell.ranges.keys.sorted().flatMap { Array(shell.ranges[$0]!.elements) }
            .filter { now < $0.refilledUntil }.map { range in
                CopyReport(
                    shard: range.shard.id, epoch: range.shard.epoch, isWhole: true, bytes: 1_000,
                    records: 100, isThrottled: false)
            }
    }

    /// What the replica has on disk of the shard, wherever it is.
    func range(_ shard: ShardID, of replica: ReplicaID) -> SimulatedRange? {
        shells.lazy.compactMap { $0.ranges[replica]?[shard] }.first
    }

    private func isRunning(_ replica: ReplicaID) -> Bool {
        nodes.contains { node in
            node.isRunning && node.holds(replica)
        }
    }

    /// The first owner that runs looks after a shard: it fills the newcomer from as many as a read asks.
    func reports(of replica: ReplicaID, at index: Int) -> [RangeReport] {
        guard var ranges = shells[index].ranges[replica] else { return [] }
        for var range in ranges.elements {
            let placement = range.placement
            guard let joiningOwner = placement.joiningOwner,
                placement.readers.first(where: isRunning) == replica, !holdsFilling
            else { continue }
            let ready = (placement.readers + [joiningOwner]).filter { member in
                isRunning(member)
                    && self.range(range.shard.id, of: member)?.state.epoch == placement.epoch
            }
            guard ready.contains(joiningOwner),
                ready.count > range.policy.among(placement.readers.count).reads
            else { continue }
            range.beats += 1
            if range.beats >= Self.fillingBeats { range.filled = placement.epoch }
            ranges.set(range, for: range.shard.id)
        }
        shells[index].ranges[replica] = ranges
        return ranges.elements.map { range in
            RangeReport(
                shard: range.shard.id, epoch: range.state.epoch,
                isFilled: range.filled == range.placement.epoch)
        }
    }

    // MARK: Checks

    /// Holds for every transaction: the next step is stored only when the one before has done what it is for.
    func checkOwners(_ transaction: MetadataTransaction) {
        let before = store.durable.owners
        for change in transaction.changes {
            guard case .put(let key, let value, _) = change,
                key.starts(with: StoreKey.ownersPrefix)
            else { continue }
            let shard = ShardID(StoreKey.number(of: key))
            guard
                let next = try? ByteReader.decode(
                    value,
                    { (reader) throws(DatabaseError) in
                        try OwnerRecord(shard, from: &reader)
                    })
            else {
                violations.append("the owners of shard \(shard) cannot be read")
                continue
            }
            guard let last = before.first(where: { $0.shard == shard })?.placement else { continue }
            let ranges = last.owners.compactMap { range(shard, of: $0) }
            if next.placement.epoch != last.epoch.next() {
                violations.append(
                    "shard \(shard) went from \(last.epoch) to \(next.placement.epoch)")
            }
            if last.joiningOwner != nil, next.placement == last.switched(),
                !ranges.contains(where: { $0.filled == last.epoch })
            {
                violations.append("reads of shard \(shard) ask a replica that was not filled")
            }
            if !last.isSettled, last.joiningOwner == nil, next.placement == last.finished(),
                let policy = ranges.first?.policy,
                !last.mayFinish(
                    stored: last.owners.filter {
                        range(shard, of: $0)?.state.epoch == last.epoch
                    }, policy)
            {
                violations.append("reads of shard \(shard) may still ask the former owners")
            }
        }
    }

    /// A replica that a placement names is not deleted.
    func checkRemoval(of replica: ReplicaID) {
        let dropped = Set(
            store.durable.tables.filter { $0.state == .dropping }.map(\.id))
        for owners in store.durable.owners
        where (owners.placement.owners + owners.placement.hintReplicas).contains(replica) {
            let table = store.durable.shards.first { $0.id == owners.shard }?.table
            guard let table, !dropped.contains(table) else { continue }
            violations.append("replica \(replica) was removed, which has shard \(owners.shard)")
        }
    }

    /// Holds once everything runs and no operation is under way: stored, in the map and on disks are the same.
    var ownerDifferences: [String] {
        var found: [String] = []
        let state = store.durable
        for owners in state.owners {
            let placement = owners.placement
            if !placement.isSettled { found.append("shard \(owners.shard) is not settled") }
            if follower.owners[owners.shard] != placement {
                found.append("the map has other owners of shard \(owners.shard)")
            }
            let group = state.shards.first { $0.id == owners.shard }?.group
            let record = state.groups.first { $0.group.id == group }
            if record?.group.placements.map(\.replica).sorted() != placement.owners.sorted() {
                found.append("group \(group ?? .none) has other owners than shard \(owners.shard)")
            }
            for replica in placement.owners + placement.hintReplicas
            where range(owners.shard, of: replica)?.placement != placement {
                found.append("replica \(replica) has not stored shard \(owners.shard) as it is")
            }
        }
        let held = shells.flatMap { $0.ranges.values.flatMap(\.elements) }
        let named = state.owners.reduce(0) {
            $0 + $1.placement.owners.count + $1.placement.hintReplicas.count
        }
        if held.count != named { found.append("\(held.count) shards on disks, \(named) named") }
        return found
    }
}
