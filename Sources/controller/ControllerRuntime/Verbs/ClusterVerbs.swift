import AdminAPI
import ClusterReports
import KVBase
import ShardCore

/// Handles the verbs that list the nodes, groups and shards of the cluster.
struct ClusterVerbs {
    let context: AdminContext

    func listNodes(_ call: APICall<API.ListNodes>) throws(DatabaseError) {
        call.succeed(NodesView(nodes: try context.views().nodes()))
    }

    func listLinks(_ call: APICall<API.ListLinks>) throws(DatabaseError) {
        call.succeed(try context.views().links(of: call.request.node))
    }

    func listGroups(_ call: APICall<API.ListGroups>) throws(DatabaseError) {
        let views = try context.views()
        var table: Table?
        if let name = call.request.table { table = try views.findTable(name) }
        call.succeed(GroupsView(groups: try views.groups(on: call.request.node, of: table)))
    }

    func listShards(_ call: APICall<API.ListShards>) throws(DatabaseError) {
        let views = try context.views()
        var table: Table?
        if let name = call.request.table { table = try views.findTable(name) }
        call.succeed(try views.list(call.request, of: table))
    }

    func showLoad(_ call: APICall<API.Top>) throws(DatabaseError) {
        call.succeed(try context.views().top(limit: max(1, min(call.request.limit ?? 10, 1_000))))
    }
}
