// Finds entries of the event log by type and fields.

import KVBase
import ShardCore

@testable import ControllerCore
@testable import ControllerKit

extension SimulatedStore {
    var events: [ClusterEvent] { durable.decisions.map(\.event) }

    func texts(where isIncluded: (Decision) -> Bool) -> [String] {
        durable.decisions.filter(isIncluded).map(\.text)
    }

    /// Plain entries outside operations, except the first, which is the controller's activation.
    func notices(group: GroupID? = nil) -> [String] {
        texts { entry in
            guard case .plain = entry.event, entry.number > 1 else { return false }
            return entry.operation == .none && (group == nil || entry.group == group)
        }
    }
}

extension Decision {
    var leaderChange: (from: String, reason: String)? {
        guard case .leadersChanged(let from, let reason) = event else { return nil }
        return (from, reason)
    }
}
