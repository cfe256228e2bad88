// What health checks need from a walk over all shards.

import ControllerCore
import HealthCore
import KVBase
import ShardCore

struct ShardLayout: Sendable {
    let splitKeyspace: Finding?
    private let tablesByGroup: [GroupID: [Subject]]

    init(_ controller: Controller) {
        var ids: [GroupID: [TableID]] = [:]
        func add(_ table: TableID, to known: inout [TableID]) {
            if known.count < Finding.relatedMax, !known.contains(table) { known.append(table) }
        }
        for shard in controller.shards.elements {
            add(shard.table, to: &ids[shard.group, default: []])
        }
        tablesByGroup = ids.mapValues {
            $0.compactMap { controller.tables[$0]?.name }.map(Subject.table)
        }
        splitKeyspace = Finding.splitKeyspace(controller.keyspace.shards)
    }

    /// Returns up to `Finding.relatedMax` of the tables with shards in `group`.
    func tables(in group: GroupID) -> [Subject] { tablesByGroup[group] ?? [] }
}
