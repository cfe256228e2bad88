// Wrong records that pass their checksums, and the check that the cluster finds and repairs them.

import AdminAPI
import ControllerCore
import KVBase
import RESP
import ShardCore
import SimulatedHosts

/// Damages a table that no client reads, because a replica may serve wrong records until a comparison finds them.
final class SilentDamage {
    private static let name = "unread"

    private let cluster: SimulatedCluster
    private let table: TableID
    /// Stored values by routed key: the overwritten ones, and the right ones.
    private let old: [Bytes: Bytes]
    private let right: [Bytes: Bytes]
    private var wasInjected = false
    private var isDropped = false

    init(_ cluster: SimulatedCluster) throws {
        try cluster.redis("KV.CREATE", Self.name)
        guard let table = cluster.core?.tables.elements.first(where: { $0.name == Self.name })?.id
        else { try cluster.fail(.service, "table \(Self.name) was not created") }
        func write(_ value: String) throws -> [Bytes: Bytes] {
            for key in 0..<8 {
                try cluster.waitUntilResolved {
                    let reply = try cluster.redis("HSET", Self.name, "k\(key)", "\(value)\(key)")
                    return reply.isError ? "table \(Self.name) cannot be written" : nil
                }
            }
            return Self.shards(of: table, in: cluster).reduce(into: [:]) { records, shard in
                records.merge(cluster.leader(of: shard.group)?.records(of: shard) ?? [:]) { $1 }
            }
        }
        (old, right) = (try write("old"), try write("new"))
        (self.cluster, self.table) = (cluster, table)
        cluster.replicaInvariants.stopComparing(table)
    }

    private static func shards(of table: TableID, in cluster: SimulatedCluster) -> [Shard] {
        cluster.core?.shards.elements.filter { $0.table == table } ?? []
    }

    private var shards: [Shard] { Self.shards(of: table, in: cluster) }

    /// The nodes with a replica of the table.
    var hosts: [SimulatedNode] { shards.flatMap(hosts) }

    private func hosts(of shard: Shard) -> [SimulatedNode] {
        cluster.core?.groups[shard.group]?.record.placements.compactMap { cluster.node($0.node) }
            ?? []
    }

    /// Changes one record of a follower on `node`. Returns nil if it has none.
    func inject(_ kind: Disturbance, on node: SimulatedNode, _ random: inout SeededRandom)
        -> String?
    {
        let keys = right.keys.filter { old[$0] != right[$0] }.sorted {
            $0.lexicographicallyPrecedes($1)
        }
        guard let key = random.any(of: keys), var value = right[key],
            let shard = shards.first(where: { $0.range.contains(key) }),
            node.replicas.contains(where: { $0.group == shard.group && !$0.isLeader }),
            node.records(of: shard)?[key] != nil
        else { return nil }
        if kind == .flippedBit {
            value[value.count - 1] ^= 1 << UInt8(random.below(8))
        } else {
            // A misdirected write leaves another record's content.
            value = old[random.coin() ? key : random.pick(keys)] ?? value
        }
        node.overwrite(key, of: shard, with: value)
        wasInjected = true
        return "a record of shard \(shard.id) on \(node.name)"
    }

    /// Requests verifications until every replica has the right records, and drops the table.
    func expectRepair(_ operators: Operators) throws {
        try cluster.waitUntilResolved(timeout: SimulatedCluster.settleTimeout, every: .seconds(5)) {
            guard cluster.core != nil else { return "no controller is active" }
            try resolveIfUndecidable()
            guard !isDropped else { return nil }
            for shard in shards {
                let expected = right.filter { shard.range.contains($0.key) }
                let wrong = hosts(of: shard).filter { $0.records(of: shard) != expected }
                guard !wrong.isEmpty else { continue }
                guard wrong.count == 1 || !mayHaveSpread(to: shard) else {
                    cluster.recorder.count("damage.spread")
                    continue
                }
                let work = Convergence(cluster).unfinishedWork
                if operators.isIdle, work == nil {
                    cluster.recorder.count("damage.verifications")
                    operators.send(API.VerifyTables(table: Self.name))
                }
                return "shard \(shard.id) has wrong records on \(wrong.map(\.name)); "
                    + "\(work ?? "no operation runs"); \(cluster.core?.divergedReplicas ?? [])"
            }
            return nil
        }
        try drop()
    }

    /// Acts for the operator if the cluster has stopped for damage that it cannot attribute, because the other replicas
    /// are copies. The right records must still exist. A disputed table is dropped. One with a stopped move cannot be,
    /// so its replicas get the right records.
    func resolveIfUndecidable() throws {
        guard !isDropped, let core = cluster.core else { return }
        let disputed = core.divergedReplicas.compactMap(\.disputedShard)
        let stopped = core.storedOperations.map(\.record).filter {
            $0.isPaused && !$0.isFinished && $0.step == .verifying && !$0.outcome.isEmpty
        }.compactMap { $0.work?.moving }
        for shard in shards
        where (disputed + stopped).contains(shard.id) && mayHaveSpread(to: shard) {
            let expected = right.filter { shard.range.contains($0.key) }
            // A move leaves the records in its source group.
            let copies = core.groups.elements.flatMap { group in
                var copy = shard
                copy.group = group.record.id
                return hosts(of: copy).map {
                    (node: $0, shard: copy, records: $0.records(of: copy))
                }
            }
            guard copies.contains(where: { $0.records == expected }) else {
                try cluster.fail(.service, "no replica has the right records of shard \(shard.id)")
            }
            cluster.recorder.count("damage.undecidable")
            guard stopped.contains(shard.id) else { return try drop() }
            for copy in copies {
                for (key, value) in expected where copy.records?[key].map({ $0 != value }) == true {
                    copy.node.overwrite(key, of: copy.shard, with: value)
                }
            }
        }
    }

    private func drop() throws {
        guard !isDropped else { return }
        try cluster.waitUntilResolved {
            let reply = try cluster.redis("KV.DROP", Self.name)
            return shards.isEmpty || !reply.isError ? nil : "table \(Self.name) cannot be dropped"
        }
        isDropped = true
    }

    /// Releases a replica that was kept for its damage. Any other kept replica fails the run.
    func releaseOutvoted(_ operators: Operators) {
        guard wasInjected, operators.isIdle,
            let kept = cluster.core?.pendingDeletions.retired.elements.first(where: {
                $0.isKeptWhole && cluster.metadataInvariants.outvotedReplicas.contains($0.replica)
            })
        else { return }
        operators.send(API.ReleaseGroup(group: kept.group.rawValue))
    }

    /// Only a replacement compares its copy. A move, or a snapshot for a lagging voter, trusts its source.
    private func mayHaveSpread(to shard: Shard) -> Bool {
        guard wasInjected else { return false }
        return cluster.replicaInvariants.groupsWithVoterSnapshots.contains(shard.group)
            || cluster.metadataInvariants.operationSteps.contains { $0.work?.table == table }
    }
}
