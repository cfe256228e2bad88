// What wants an operator's eye of quorum tables.

import ControllerCore
import KVBase
import QuorumCore
import ShardCore

extension ClusterViews {
    /// Deletes are let go within minutes while all owners answer.
    private static let deletePatience: UInt64 = 3_600_000

    func leaderlessFindings() -> [FindingView] {
        let tables = controller.tables.elements.filter { $0.quorum != nil && $0.state == .active }
        guard !tables.isEmpty else { return [] }
        var findings: [FindingView] = []
        let weak = tables.filter { $0.quorum?.isWeak == true }
        if !weak.isEmpty {
            findings.append(
                FindingView(
                    code: "RK080", severity: "notice",
                    text: "reads of \(listed(weak)) may miss acknowledged writes: "
                        + (weak.count == 1 ? "it was" : "they were") + " created with --weak",
                    advice:
                        "to avoid that, create a table without --weak and copy the records"
                ))
        }
        // For look-up only.
        var late: [TableID: (since: UInt64, silent: Set<NodeID>)] = [:]
        for status in controller.owners.elements {
            guard let oldest = status.oldestDelete.map({ $0 / 1_000_000 }),
                wallClock > oldest + Self.deletePatience,
                let table = controller.shards[status.shard]?.table
            else { continue }
            let nodes = status.silent.compactMap { replica in
                controller.groups[status.group]?.place(of: replica)?.node
            }
            let known = late[table]
            late[table] = (
                min(known?.since ?? oldest, oldest), (known?.silent ?? []).union(nodes)
            )
        }
        for table in tables {
            guard let (since, silent) = late[table.id] else { continue }
            let names = silent.sorted().map(nodeName).joined(separator: ", ")
            findings.append(
                FindingView(
                    code: "RK081", severity: "warning",
                    text: "tombstones in table \(table.name) have not been purged for "
                        + "\((wallClock - since) / 3_600_000) h"
                        + (names.isEmpty ? "" : ": \(names) must acknowledge them first"),
                    advice: names.isEmpty
                        ? "check the load on its replicas: kvctl groups"
                        : "start the nodes that are down, or: kvctl replace NODE"))
        }
        return findings
    }

    /// `table a`, `tables a, b and 3 more`.
    private func listed(_ tables: [Table]) -> String {
        let names = tables.prefix(8).map(\.name).joined(separator: ", ")
        return (tables.count == 1 ? "table " : "tables ") + names
            + (tables.count > 8 ? " and \(tables.count - 8) more" : "")
    }
}
