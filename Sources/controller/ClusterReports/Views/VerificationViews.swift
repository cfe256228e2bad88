// The progress of a verification, and the defects that an operation has found, with their remedies.

import AdminAPI
import ControllerCore
import KVBase
import ShardCore

extension TableVerificationView {
    init(_ record: VerificationRecord) {
        self.init(
            table: record.tableName, shards: record.shardCount, records: record.recordCount,
            collections: record.collectionCount, partialShards: record.partialShardCount)
    }
}

extension DataFindingsView {
    /// Creates the view of the damaged keys and divergent shards that a verification or restore has found, or returns
    /// nil if it has found none. Without `withLists`, it holds only their counts.
    init?(of record: OperationRecord, withLists: Bool) {
        guard let findings = record.verification?.findings ?? record.restore?.damage.findings,
            !findings.isEmpty
        else { return nil }
        self.init(
            damagedKeyCount: findings.damagedCount,
            damagedKeys: withLists ? findings.damaged.map(DamagedKeyView.init) : [],
            divergentShardCount: findings.divergentCount,
            divergentShards: withLists ? findings.divergences.map(DivergentShardView.init) : [])
    }
}

extension DamagedKeyView {
    fileprivate init(_ collection: DataFindings.DamagedCollection) {
        self.init(
            table: collection.table,
            database: DatabaseID(tableName: collection.table).map { Int($0.number) },
            key: collection.keyText, problem: collection.damage.problem)
    }
}

extension DivergentShardView {
    fileprivate init(_ divergence: DataFindings.Divergence) {
        let group = divergence.group
        let replacements = divergence.nodes.map {
            "kvctl replace --group \(group) --replica \(Shell.quote($0))"
        }
        let advice =
            divergence.hasMajority
            ? "if it leads the group, first: kvctl group transfer-leader \(group) OTHER; then: "
                + replacements.joined(separator: "; ")
            : "no majority agrees: start any replica that is down and verify again, or restore "
                + "the table with kvctl table restore"
        self.init(
            table: divergence.table, shard: divergence.shard.rawValue, group: group.rawValue,
            nodes: divergence.nodes, hasMajority: divergence.hasMajority, advice: advice)
    }
}
