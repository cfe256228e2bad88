import KVBase
import SecurityCore
import ShardCore

/// Sends the requests of commands that a controller carries out: creating and dropping tables, and flushing.
///
/// Such a request waits while no controller is active. A waiting request is withdrawn if its user loses the permission.
/// One that deletes data is also withdrawn if the client's input ends, since it could delete later writes.
final class ControllerRequests {
    private let router: Router
    private let connection: Connection
    private let pipeline: Pipeline

    /// The reply slot of the last command that sent a request to a controller. Such a command is the only one in flight
    /// on its connection.
    private var slot: UInt32?
    /// Whether a flush command is waiting for a controller to confirm which databases exist.
    private var isConfirmingFlush = false

    init(_ connection: Connection, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.connection, self.pipeline) = (connection, pipeline)
    }

    /// Whether a command waits for a controller, including the pauses between its requests.
    var isWaiting: Bool { isConfirmingFlush || slot.map(pipeline.replies.ring.isOpen) ?? false }

    /// Asks a controller to confirm that the cluster map is current, before a flush command deletes data. While the
    /// request waits for a controller, it is withdrawn if the client's input ends.
    func confirmMapForFlush(_ completion: @escaping (DatabaseError?) -> Void) {
        isConfirmingFlush = true
        let objection: () -> DatabaseError? = { [weak self] in
            self?.pipeline.hasInputEnded == false ? nil : .inputEnded
        }
        router.host.request(.confirmMap, for: connection.origin, unless: objection) {
            [weak self] error in
            self?.isConfirmingFlush = false
            completion(error)
        }
    }

    /// Sends a table request to the controller, if the user has the permissions `wanted` on its table or, for a flush,
    /// on its database. `completion` gets the error, or nil on success. It runs in a later event, and not at all if the
    /// reply slot of `destination` is gone by then.
    func send(
        _ request: TableRequest, needing wanted: TablePermissions, for destination: Destination,
        _ completion: @escaping (DatabaseError?) -> Void
    ) {
        slot = destination.slot
        let complete: (DatabaseError?) -> Void = { [weak self] error in
            guard let self, pipeline.isWaiting(for: destination) else { return }
            completion(error)
        }
        guard permits(request, wanted) else {
            return router.host.schedule(after: .zero) { complete(.permissionWithdrawn) }
        }
        let objection: () -> DatabaseError? = { [weak self] in
            guard let self, pipeline.isWaiting(for: destination),
                !(pipeline.hasInputEnded && request.deletesData)
            else { return .inputEnded }
            return permits(request, wanted) ? nil : .permissionWithdrawn
        }
        router.host.request(request, for: connection.origin, unless: objection, complete)
    }

    private func permits(_ request: TableRequest, _ wanted: TablePermissions) -> Bool {
        switch request {
        case .create(let name, _, _, _, _, _, _, _, _), .drop(let name), .grow(let name):
            Bytes(name.utf8).withUnsafeBytes { connection.denial(of: wanted, on: $0) == nil }
        case .flush(let database): connection.hasEverywhere(wanted, in: database)
        case .confirmMap, .number: connection.hasEverywhere(wanted)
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
