// The verbs about run-time settings and about nodes.

import ClusterReports
import ControllerCore
import KVBase
import ShardCore

extension ControllerServer {
    func listSettings(_ call: APICall<API.ListSettings>) throws(DatabaseError) {
        call.succeed(try views().settings())
    }

    func changeSetting(_ call: APICall<API.SetSetting>) throws(DatabaseError) {
        submit(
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
        submit(.setWeight(node: node, weight: weight), call)
    }

    func makeSpare(_ call: APICall<API.MakeSpare>) throws(DatabaseError) {
        submit(.setSpare(node: call.request.node, true), call)
    }

    func endSpare(_ call: APICall<API.EndSpare>) throws(DatabaseError) {
        submit(.setSpare(node: call.request.node, false), call)
    }

    func beginMaintenance(_ call: APICall<API.BeginMaintenance>) throws(DatabaseError) {
        let node = call.request.node
        let seconds = call.request.seconds
        guard seconds > 0, seconds < 1e9 else {
            throw DatabaseError(.invalidRequest, "seconds must be above 0 and below 1e9")
        }
        submit(.maintenance(node: node, for: Nanoseconds(UInt64(seconds * 1e9))), call)
    }

    func endMaintenance(_ call: APICall<API.EndMaintenance>) throws(DatabaseError) {
        submit(.endMaintenance(node: call.request.node), call)
    }

    func endProbation(_ call: APICall<API.EndProbation>) throws(DatabaseError) {
        submit(.endProbation(node: call.request.node), call)
    }

    func removeNode(_ call: APICall<API.RemoveNode>) throws(DatabaseError) {
        submit(.removeNode(call.request.node), call)
    }
}
