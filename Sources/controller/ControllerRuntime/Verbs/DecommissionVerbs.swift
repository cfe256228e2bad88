// The handler of `node.decommission.check`.

import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import ShardCore

extension ControllerServer {
    func checkDecommission(_ call: APICall<API.CheckDecommission>) throws(DatabaseError) {
        let views = try views()
        let plan = try DecommissionPlan(call.request.nodes, in: views.controller, now: views.now)
        let moves = plan.moves.map {
            DecommissionView.Move(
                group: $0.group.rawValue, from: views.nodeName($0.old.node),
                to: views.nodeName($0.node), bytes: $0.bytes)
        }
        call.succeed(
            DecommissionView(
                nodes: plan.nodes.map(views.nodeName), moves: moves, warning: plan.warning))
    }
}
