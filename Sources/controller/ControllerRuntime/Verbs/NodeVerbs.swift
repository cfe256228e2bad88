import AdminAPI
import ClusterReports
import ControllerCore
import KVBase
import ShardCore

/// Handles the verbs about nodes and run-time settings.
struct NodeVerbs {
    let context: AdminContext

    func listSettings(_ call: APICall<API.ListSettings>) throws(DatabaseError) {
        call.succeed(try context.views().settings())
    }

    func changeSetting(_ call: APICall<API.SetSetting>) throws(DatabaseError) {
        context.submit(
            .configure(
                name: call.request.name,
                value: call.request.value), call)
    }

    func weighNode(_ call: APICall<API.SetNodeWeight>) throws(DatabaseError) {
        let node = call.request.node
        guard let weight = UInt8(exactly: call.request.weight) else {
            throw DatabaseError(
                .invalidRequest, "weight must be a number from 0 to \(NodeStatus.weightMax)")
        }
        context.submit(.setWeight(node: node, weight: weight), call)
    }

    func makeSpare(_ call: APICall<API.MakeSpare>) throws(DatabaseError) {
        context.submit(.setSpare(node: call.request.node, true), call)
    }

    func endSpare(_ call: APICall<API.EndSpare>) throws(DatabaseError) {
        context.submit(.setSpare(node: call.request.node, false), call)
    }

    func beginMaintenance(_ call: APICall<API.BeginMaintenance>) throws(DatabaseError) {
        let node = call.request.node
        let seconds = call.request.seconds
        guard seconds > 0, seconds < 1e9 else {
            throw DatabaseError(.invalidRequest, "seconds must be above 0 and below 1e9")
        }
        context.submit(.maintenance(node: node, for: Nanoseconds(UInt64(seconds * 1e9))), call)
    }

    func endMaintenance(_ call: APICall<API.EndMaintenance>) throws(DatabaseError) {
        context.submit(.endMaintenance(node: call.request.node), call)
    }

    func endProbation(_ call: APICall<API.EndProbation>) throws(DatabaseError) {
        context.submit(.endProbation(node: call.request.node), call)
    }

    func removeNode(_ call: APICall<API.RemoveNode>) throws(DatabaseError) {
        context.submit(.removeNode(call.request.node), call)
    }

    func decommission(_ call: APICall<API.Decommission>) throws(DatabaseError) {
        context.submit(.decommission(nodes: call.request.nodes), call)
    }

    func checkDecommission(_ call: APICall<API.CheckDecommission>) throws(DatabaseError) {
        let views = try context.views()
        let plan = try DecommissionPlan(
            call.request.nodes, in: views.controller.records, now: views.now)
        let moves = plan.moves.map {
            DecommissionView.Move(
                group: $0.group.rawValue, from: views.nodeName($0.old.node),
                to: views.nodeName($0.node), bytes: $0.bytes)
        }
        call.succeed(
            DecommissionView(
                nodes: plan.nodes.map(views.nodeName), moves: moves, warning: plan.warning,
                durable: true))
    }
}
