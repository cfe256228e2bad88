// Findings about access patterns that no split relieves.

import ControllerCore
import HealthCore
import ShardCore

extension ClusterViews {
    func hotspotFindings() -> [Finding] { controller.patterns.compactMap(finding) }

    private func finding(_ found: ShardPattern) -> Finding? {
        guard let table = controller.tables[found.shard.table] else { return nil }
        let (shard, load) = (found.shard.id, found.load)
        var related: [Subject] = [.table(table.name), .group(found.shard.group)]
        if let group = controller.groups[found.shard.group], group.hasLeader {
            related.append(subject(group.leader.node))
        }
        let elsewhere =
            found.hasCompany
            ? "; to protect the other shards of group \(found.shard.group): kvctl shard move \(shard)"
            : ""
        switch found.pattern {
        case .oneKey(let key, let percent):
            return Finding(
                .hotKey, .notice, about: [.shard(shard)], related: related,
                text: "the key \(shortened(routedKey(key, table))) of table \(table.name) takes "
                    + "\(percent) % of \(load.operations) requests/s to shard \(shard) in group "
                    + "\(found.shard.group)",
                advice: "a hot key cannot be split: cache it in the clients, or spread it "
                    + "over several keys" + elsewhere)
        case .writesInOrder:
            return Finding(
                .sequentialWrites, .notice, about: [.shard(shard)], related: related,
                text:
                    "the keys of table \(table.name) are written sequentially: all \(load.writes) "
                    + "writes/s go to shard \(shard) in group \(found.shard.group)",
                advice: "a split does not help: give the keys a varying prefix, or use a "
                    + "table created with --partition hash" + elsewhere)
        case .readsInOrder:
            return Finding(
                .sequentialScan, .notice, about: [.shard(shard)], related: related,
                text: "table \(table.name) is scanned sequentially, with \(load.reads) "
                    + "reads/s of shard \(shard) in group \(found.shard.group)",
                advice: "find the client: kvctl load who" + elsewhere)
        }
    }
}
