// Sends the requests of commands that a controller carries out: creating and dropping tables, and flushing.

import KVBase
import SecurityCore
import ShardCore

/// Such a request waits while no controller is active. It is withdrawn then if its user loses the permission, and one that
/// deletes data also if the client's input ends: it would delete what was written after the client gave up.
struct ControllerRequests: SessionComponent {
    struct State {
        /// That of the last command that sent a request. Such commands run alone.
        fileprivate var slot: UInt32?
        /// A flush waits for a controller to confirm which databases exist.
        fileprivate var isConfirmingFlush = false
    }

    let session: ClientSession

    /// Includes the pauses between the requests of one command.
    var isWaiting: Bool {
        let state = session.controllerRequestState
        return state.isConfirmingFlush || state.slot.map(replies.ring.isOpen) ?? false
    }

    /// Confirms the cluster map for a command that deletes data afterwards.
    func confirmMapForFlush(_ completion: @escaping (DatabaseError?) -> Void) {
        session.controllerRequestState.isConfirmingFlush = true
        let objection: () -> DatabaseError? = { [weak session] in
            session?.hasInputEnded == false ? nil : .inputEnded
        }
        router.host.request(.confirmMap, for: nil, unless: objection) { [weak session] error in
            session?.controllerRequestState.isConfirmingFlush = false
            completion(error)
        }
    }

    /// `wanted`: on the table, or on all keys for a flush. `completion` runs in a later event, unless the destination's slot
    /// is gone by then.
    func send(
        _ request: TableRequest, needing wanted: TablePermissions, for destination: Destination,
        _ completion: @escaping (ClientSession, DatabaseError?) -> Void
    ) {
        session.controllerRequestState.slot = destination.slot
        let complete: (DatabaseError?) -> Void = { [weak session] error in
            guard let session, session.isWaiting(for: destination) else { return }
            completion(session, error)
        }
        guard permits(request, wanted) else {
            return router.host.schedule(after: .zero) { complete(.permissionWithdrawn) }
        }
        let objection: () -> DatabaseError? = { [weak session] in
            guard let session, session.isWaiting(for: destination),
                !(session.hasInputEnded && request.deletesData)
            else { return .inputEnded }
            return session.controllerRequests.permits(request, wanted) ? nil : .permissionWithdrawn
        }
        router.host.request(request, for: session.origin, unless: objection, complete)
    }

    private func permits(_ request: TableRequest, _ wanted: TablePermissions) -> Bool {
        switch request {
        case .create(let name, _, _, _, _, _, _, _), .drop(let name), .grow(let name):
            Bytes(name.utf8).withUnsafeBytes { session.denial(of: wanted, on: $0) == nil }
        case .flush, .confirmMap, .number: session.hasEverywhere(wanted)
        }
    }
}

extension TableRequest {
    fileprivate var deletesData: Bool {
        switch self {
        case .drop, .flush: true
        case .create, .grow, .confirmMap, .number: false
        }
    }
}
