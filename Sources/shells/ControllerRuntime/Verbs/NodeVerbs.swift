// The verbs about run-time settings and about nodes.

import ControllerCore
import KVBase
import ShardCore

struct SettingView: Encodable {
    var name: String
    var value: String
    var `default`: String
    var isDefault: Bool
    var description: String
    /// The form of its values.
    var allowed: String
}

struct SettingsView: Encodable {
    var settings: [SettingView]
}

extension ControllerServer {
    func listSettings(_ call: AdminCall) throws(DatabaseError) {
        call.succeed(try views().settings())
    }

    func changeSetting(_ call: AdminCall) throws(DatabaseError) {
        submit(
            .configure(
                name: try required(call.arguments.name, "name"),
                value: try required(call.arguments.value, "value")), call)
    }

    func weighNode(_ call: AdminCall) throws(DatabaseError) {
        let node = try node(call)
        guard let weight = UInt8(exactly: try required(call.arguments.weight, "weight")) else {
            throw DatabaseError(
                .invalidRequest, "a weight is a number from 0 to \(NodeStatus.weightMax)")
        }
        submit(.setWeight(node: node, weight: weight), call)
    }

    func makeSpare(_ call: AdminCall) throws(DatabaseError) {
        submit(.setSpare(node: try node(call), true), call)
    }

    func endSpare(_ call: AdminCall) throws(DatabaseError) {
        submit(.setSpare(node: try node(call), false), call)
    }

    func beginMaintenance(_ call: AdminCall) throws(DatabaseError) {
        let node = try node(call)
        let seconds = try required(call.arguments.seconds, "seconds")
        guard seconds > 0, seconds < 1e9 else {
            throw DatabaseError(.invalidRequest, "seconds is above 0 and below 1e9")
        }
        submit(.maintenance(node: node, for: Nanoseconds(UInt64(seconds * 1e9))), call)
    }

    func endMaintenance(_ call: AdminCall) throws(DatabaseError) {
        submit(.endMaintenance(node: try node(call)), call)
    }

    func endProbation(_ call: AdminCall) throws(DatabaseError) {
        submit(.endProbation(node: try node(call)), call)
    }

    func removeNode(_ call: AdminCall) throws(DatabaseError) {
        submit(.removeNode(try node(call)), call)
    }

    private func node(_ call: AdminCall) throws(DatabaseError) -> String {
        try required(call.arguments.node, "node")
    }
}

extension ClusterViews {
    func settings() -> SettingsView {
        SettingsView(
            settings: controller.configuration.map { setting in
                SettingView(
                    name: setting.name, value: setting.value, default: setting.defaultValue,
                    isDefault: setting.isDefault, description: setting.meaning,
                    allowed: setting.allowed)
            })
    }
}
