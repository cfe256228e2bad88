import AdminAPI
import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import ShardCore

/// Handles `database.sharding`, which reports for each unsharded database whether its traffic would survive sharding.
/// `kvctl database list` shows the result.
struct DatabaseVerbs {
    let context: AdminContext
    let health: HealthReporter

    func checkSharding(_ call: APICall<API.CheckSharding>) throws(DatabaseError) {
        let views = try context.controller().tables.elements.compactMap { table -> ShardingView? in
            guard let database = table.database, table.state == .active,
                !table.partitioning.usesSlots
            else { return nil }
            return health.sharding.view(of: database, table.id, now: context.core.loop.now)
        }
        call.succeed(ShardingListView(databases: views.sorted { $0.database < $1.database }))
    }
}
