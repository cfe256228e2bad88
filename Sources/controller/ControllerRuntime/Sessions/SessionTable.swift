// A controller's open connections.

import ControllerCore

/// Iterates in the order of acceptance, so that broadcasts do not depend on hash order.
struct SessionTable {
    private(set) var values: [ControllerSession] = []
    private var byID: [ConnectionID: ControllerSession] = [:]

    var count: Int { values.count }

    subscript(id: ConnectionID) -> ControllerSession? { byID[id] }

    mutating func add(_ session: ControllerSession) {
        byID[session.id] = session
        values.append(session)
    }

    mutating func remove(_ session: ControllerSession) {
        byID[session.id] = nil
        // Short-lived connections are near the end.
        if let index = values.lastIndex(where: { $0 === session }) { values.remove(at: index) }
    }
}
