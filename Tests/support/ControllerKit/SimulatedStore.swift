// A metadata store in memory that holds the controller's transactions to the invariants.

import KVBase
import ShardCore

@testable import ControllerCore
@testable import FleetCore

/// Applies transactions at once and records every broken invariant.
struct SimulatedStore {
    private var metadata = SimulatedMetadata()
    /// The records, decoded after each change.
    private(set) var durable = decode(MetadataSnapshot(revision: .none, records: []))
    private(set) var violations: [String] = []
    /// Most bytes of a record that was stored, its key included.
    private(set) var largestRecord = 0
    /// As a controller that stands by keeps them.
    private(set) var standby = StandbyShards(revision: .none)
    private var everSeen: Set<Bytes> = []
    /// Records that may come back after they were deleted.
    private static let recurring = [
        Bytes("controller/".utf8), StoreKey.heldPrefix, StoreKey.settingPrefix,
        StoreKey.quotaPrefix, StoreKey.probationPrefix, StoreKey.stopPrefix,
        StoreKey.zoneWaitPrefix,
        StoreKey.weightPrefix, StoreKey.maintenancePrefix, StoreKey.coldPrefix,
    ]
    private var replicaOwners: [ReplicaID: GroupID] = [:]

    var revision: Revision { metadata.revision }
    var records: [Bytes: MetadataRecord] { metadata.records }
    var snapshot: MetadataSnapshot { metadata.snapshot }

    /// For a controller that stood by.
    var snapshotWithoutShards: MetadataSnapshot {
        var snapshot = self.snapshot
        snapshot.records.removeAll { $0.key.starts(with: StandbyShards.prefix) }
        return snapshot
    }

    mutating func commit(_ transaction: MetadataTransaction) -> Result<Revision, DatabaseError> {
        for comparison in transaction.comparisons
        where (records[comparison.key]?.modRevision ?? .none) != comparison.modRevision {
            return .failure(DatabaseError(.fenced, "comparison failed"))
        }
        var keys: Set<Bytes> = []
        for change in transaction.changes {
            if !keys.insert(change.key).inserted { violations.append("key changed twice") }
            guard case .put(let key, let value, _) = change else { continue }
            largestRecord = max(largestRecord, key.count + value.count)
            let isCounted = !Self.recurring.contains { key.starts(with: $0) }
            if isCounted, records[key] == nil, !everSeen.insert(key).inserted {
                violations.append("id reused: \(key)")
            }
        }
        metadata.apply(transaction)
        do throws(DatabaseError) {
            try standby.apply(MetadataEvent(revision: revision, changes: transaction.changes))
        } catch {
            violations.append("shards of a standby: \(error)")
        }
        durable = Self.decode(snapshot)
        check()
        return .success(revision)
    }

    /// The lease of a crashed controller ends.
    mutating func endLease() {
        metadata.records[StoreKey.activeController] = nil
        durable = Self.decode(snapshot)
    }

    private static func decode(_ snapshot: MetadataSnapshot) -> DurableState {
        do { return try DurableState(snapshot) } catch { fatalError("\(error)") }
    }

    private mutating func check() {
        let state = durable
        if Array(standby.shards.elements) != state.shards {
            violations.append("a standby has other shards at \(revision)")
        }
        for record in state.groups {
            let nodes = Set(record.group.placements.map(\.node))
            if nodes.count != record.group.placements.count {
                violations.append("group \(record.group.id) has two replicas on one node")
            }
            for placement in record.group.placements {
                let owner = replicaOwners[placement.replica]
                if owner != nil, owner != record.group.id {
                    violations.append("replica id \(placement.replica) reused")
                }
                replicaOwners[placement.replica] = record.group.id
                if state.nodes.first(where: { $0.id == placement.node })?.isSpare != false {
                    violations.append("replica on an unknown node or a spare")
                }
            }
        }
        let names = state.tables.filter { $0.state != .dropping }.map(\.name)
        if Set(names).count != names.count { violations.append("two tables of one name") }
        if Set(state.nodes.map(\.name)).count != state.nodes.count {
            violations.append("two nodes of one name")
        }
        // Nobody serves one that is being dropped: its shards go group by group.
        for table in state.tables where table.state != .dropping {
            let own = state.shards.filter { $0.table == table.id }
            if ShardIndex(tiling: own) == nil {
                violations.append("shards of table \(table.id) do not tile at \(revision)")
            }
            for shard in own where !state.groups.contains(where: { $0.group.id == shard.group }) {
                violations.append("shard \(shard.id) in unknown group \(shard.group)")
            }
        }
        // As long as no decision had to go for newer ones.
        if state.decisions.first?.number ?? 1 == 1 {
            for operation in state.operations where operation.isFinished {
                let end = "operation \(operation.id) \(operation.step.predicate): "
                let told = state.decisions.count {
                    $0.operation == operation.id && $0.text.hasPrefix(end)
                }
                if told != 1 {
                    violations.append("\(told) decisions tell how operation \(operation.id) ended")
                }
            }
        }
        for shard in state.shards where !state.tables.contains(where: { $0.id == shard.table }) {
            violations.append("shard \(shard.id) of no table")
        }
    }
}
