// Compares the digests that the replicas of a group compute of a shard.

import KVBase
import ShardCore

enum DigestComparison {
    case agree(replicas: Int, ShardDigest)
    case differ(String)
    case waits(String)
}

extension ClusterState {
    /// Returns how long to wait for a shard's digests before requesting them again. A new request cancels the running
    /// ones, so the wait grows with the shard's size. It assumes 8 MiB/s and 16,384 records/s, which a digest exceeds
    /// even on a busy node, or `copy.rate` if that is lower.
    func digestPatience(for shard: Shard) -> Nanoseconds {
        let bytes = max(shards.reports[shard.id]?.bytes ?? 0, shards.copies[shard.id]?.bytes ?? 0)
        let records = max(
            shards.reports[shard.id]?.records ?? 0, shards.copies[shard.id]?.records ?? 0)
        let rate = min(8 << 20, runtime.explicit(.copyRate) ?? .max)
        let seconds = max(bytes / rate, records / 16_384)
        return settings.digestPatience + .seconds(min(14_400, seconds))
    }

    /// Compares the digests of the shard that the group's replicas computed in its current epoch, at a log index higher
    /// than `above`. The result is `.agree` only if all live replicas have reported and form a majority.
    func compare(_ shard: Shard, in id: GroupID, above: LogIndex) -> DigestComparison {
        guard let group = groups[id] else { return .waits("there is no group \(id)") }
        let placements = group.record.placements
        let own = (shards.digests[shard.id] ?? []).filter { digest in
            digest.group == id && digest.epoch == shard.epoch && digest.index > above
                && placements.contains { $0.replica == digest.replica }
        }
        for digest in own {
            guard
                own.contains(where: { $0.index == digest.index && !$0.hasSameRecords(as: digest) })
            else { continue }
            let listed = own.filter { $0.index == digest.index }.map { digest in
                let node = placements.first { $0.replica == digest.replica }?.node ?? .none
                return "replica \(digest.replica) on \(name(node)): \(digest.records) records, "
                    + "digest \(hex(digest.digest))"
            }
            return .differ(
                "replicas of group \(id) hold different records of shard \(shard.id) at "
                    + "entry \(digest.index): " + listed.joined(separator: "; "))
        }
        let live = placements.enumerated().filter { index, placement in
            nodes[placement.node]?.isLive == true && group.reports[index]?.state == .active
        }.map(\.element)
        guard let newest = own.map(\.index).max() else { return .waits("no digest received yet") }
        let agreeing = own.filter { $0.index == newest }
        let missing = live.filter { placement in
            !agreeing.contains { $0.replica == placement.replica }
        }
        guard missing.isEmpty else {
            let names = missing.map { name($0.node) }.joined(separator: ", ")
            return .waits("no digest received from \(names) yet")
        }
        guard agreeing.count > placements.count / 2, let first = agreeing.first else {
            return .waits("only \(agreeing.count) of \(placements.count) replicas are live")
        }
        return .agree(replicas: agreeing.count, first)
    }

    /// Returns the last applied index that the group's leader reported.
    func leaderApplied(of id: GroupID) -> LogIndex {
        groups[id]?.leaderReport?.applied ?? .none
    }
}

/// Counts the digests that a group's voters computed of one shard at one log position.
struct DigestTally {
    private let votes: [ShardDigest]
    private let table: TableID
    private let replicaCount: Int
    private let verdicts: ReplicaVerdicts

    init(_ votes: [ShardDigest], on shard: Shard, of replicaCount: Int, _ verdicts: ReplicaVerdicts)
    {
        (self.votes, table) = (votes, shard.table)
        (self.replicaCount, self.verdicts) = (replicaCount, verdicts)
    }

    /// Returns how many replicas have these records independently. An unconfirmed copy does not count.
    func witnesses(of digest: ShardDigest) -> Int {
        votes.count {
            $0.hasSameRecords(as: digest) && !verdicts.isUnconfirmed($0.replica, for: table)
        }
    }

    /// The records for which a majority of the group are witnesses, if there are any.
    var majority: ShardDigest? { votes.first { witnesses(of: $0) > replicaCount / 2 } }

    /// Returns the records that all voters have, apart from those that were outvoted earlier or have the same records
    /// as the replica that an operator distrusts. Returns nil if the remaining voters differ.
    func consensus(distrusting replica: ReplicaID?) -> ShardDigest? {
        let wrong = votes.first { $0.replica == replica }
        let trusted = votes.filter {
            !verdicts.isOutvoted($0.replica) && wrong?.hasSameRecords(as: $0) != true
        }
        let remaining = trusted.isEmpty ? votes : trusted
        return remaining.first.flatMap { remaining.allSatisfy($0.hasSameRecords) ? $0 : nil }
    }
}
