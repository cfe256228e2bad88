// Findings about tables that transactions need in one group.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

extension ClusterViews {
    func colocationFindings() -> [Finding] {
        let sets = controller.tables.colocated
        return sets.awaitingReunion.compactMap { table -> Finding? in
            let members = sets.members(with: table.id)
            let names = Table.list(members)
            let advice =
                "repair moves them together; if that does not end, see: "
                + Shell.kvctl("cluster why table", table.name)
            if sets.isDisplaced(table.id) {
                guard controller.shards.onlyGroup(of: Set(members.map(\.id))) == nil else {
                    return nil
                }
                return Finding(
                    .tablesSeparated, .warning, about: [.table(table.name)],
                    text:
                        "transactions may fail, because the shards of \(names) are in different groups",
                    advice: advice)
            }
            let client = table.colocation?.client ?? ""
            // A declaration alone does not mean that a transaction has failed.
            let hasFailed = table.colocation?.isDeclared == false
            return Finding(
                .tablesSeparated, hasFailed ? .warning : .notice, about: [.table(table.name)],
                text: hasFailed
                    ? "transactions of client \(client) fail, because a rule moved the shards of \(names) to different groups"
                    : "the shards of \(names) are declared colocated, but are not in one group yet",
                advice: advice)
        }
    }

    /// Explains why the shard's table is kept in one group, and how to allow spreading it. Returns nil if the table is
    /// not colocated.
    func explanation(ofColocated id: ShardID) -> (cause: String, advice: String)? {
        guard let table = controller.shards[id].flatMap({ controller.tables[$0.table] }),
            let colocation = table.colocation
        else { return nil }
        let names = Table.list(controller.tables.colocated.members(with: table.id))
        let release = Shell.kvctl("table release", table.name)
        guard !colocation.isDeclared else {
            return (
                "an operator has colocated \(names)", "if no transaction needs that: \(release)"
            )
        }
        let option = Shell.kvctl("table set", table.name, flags: ["--transactions", "shard"])
        return (
            "the rules keep \(names) together for the multi-record transactions of client \(colocation.client)",
            (table.database == nil
                ? "if these are only pipelines, as in redis-py: \(option); " : "")
                + "if the client no longer sends them: \(release)"
        )
    }
}
