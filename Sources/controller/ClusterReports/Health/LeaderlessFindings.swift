// Findings about quorum tables.

import ControllerCore
import HealthCore
import KVBase
import QuorumCore
import ShardCore

extension ClusterViews {
    func leaderlessFindings() -> [Finding] {
        let tables = controller.tables.elements.filter { $0.quorum != nil && $0.state == .active }
        guard !tables.isEmpty else { return [] }
        var findings: [Finding] = []
        let weak = tables.filter { $0.quorum?.isWeak == true }
        if !weak.isEmpty {
            findings.add(
                .weakTable, .notice, related: weak.map { .table($0.name) },
                text: "reads of \(listed(weak)) may miss acknowledged writes: "
                    + (weak.count == 1 ? "it was" : "they were") + " created with --weak",
                advice: "to avoid that, create a table without --weak and copy the records")
        }
        // For look-up only.
        var late: [TableID: (since: UInt64, silent: Set<NodeID>)] = [:]
        for status in controller.owners.elements {
            guard let oldest = status.oldestDelete.map({ $0 / 1_000_000 }),
                HealthPolicy.isPurgeOverdue(deletedAt: oldest, now: wallClock),
                let table = controller.shards[status.shard]?.table
            else { continue }
            let nodes = status.silent.compactMap { replica in
                controller.groups[status.group]?.placement(of: replica)?.node
            }
            let known = late[table]
            late[table] = (
                min(known?.since ?? oldest, oldest), (known?.silent ?? []).union(nodes)
            )
        }
        for table in tables {
            guard let (since, silent) = late[table.id] else { continue }
            let names = silent.sorted().map(nodeName).joined(separator: ", ")
            findings.add(
                .tombstonesKept, .warning, about: [.table(table.name)],
                related: silent.sorted().map { subject($0) },
                text: "tombstones in table \(table.name) have not been purged for "
                    + "\((wallClock - since) / 3_600_000) h"
                    + (names.isEmpty ? "" : ": \(names) must acknowledge them first"),
                advice: names.isEmpty
                    ? "check the load on its replicas: kvctl group list"
                    : "start the nodes that are down, or: kvctl replace NODE")
        }
        return findings
    }

    /// Formats table names like `table a` or `tables a, b and 3 more`.
    private func listed(_ tables: [Table]) -> String {
        (tables.count == 1 ? "table " : "tables ") + tables.map(\.name).abbreviated()
    }
}
