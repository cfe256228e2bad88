// The controllers among themselves, as nodes, routers and operators see them.

import AdminAPI
import ClusterReports
import ControllerCore
import EventLoop
import KVBase
import MetadataCore
import MetadataStore
import ReplicationCore
import ShardCore
import WireProtocol

extension ControllerServer {
    /// Acts, and no other controller can at this moment.
    var isActing: Bool {
        guard let controller, controller.isActing, !isStopping else { return false }
        return home.isAlone(at: loop.now)
    }

    /// What this controller says of itself.
    var standing: ControllerStanding {
        if let controller, controller.isActing, !isStopping {
            return ControllerStanding(
                isActing: true, acting: settings.core.name, address: ownAddress,
                levels: .init(
                    term: controller.term, inForce: controller.level,
                    closing: controller.rise.closing?.number ?? 0))
        }
        let leader = home.leader
        let isOwn = leader?.name == settings.core.name
        return ControllerStanding(
            isActing: false, acting: isOwn ? "" : leader?.name ?? "",
            address: isOwn ? "" : leader?.address ?? "")
    }

    /// The answer to whoever wants the active controller.
    var notActing: DatabaseError {
        let standing = standing
        let name = settings.core.name
        if let obstacle = home.obstacle {
            return DatabaseError(.notLeader, "\(name) is not active: \(obstacle)")
        }
        return DatabaseError(
            .notLeader,
            standing.acting.isEmpty
                ? "\(name) is not active, and knows of no active controller"
                : "\(name) is not active; the active controller is \(standing.acting) at \(standing.address)"
        )
    }

    // MARK: Views

    func controllerViews() -> [ControllerView] {
        home.controllerViews(acting: actingTerm, admin: settings.adminAddress).map(\.placed)
    }

    /// The term in which this controller acts alone.
    private var actingTerm: UInt64? { isActing ? controller?.term.rawValue ?? 0 : nil }

    // MARK: Verbs

    func listControllers(_ call: APICall<API.ListControllers>) throws(DatabaseError) {
        call.succeed(controllersView())
    }

    func addController(_ call: APICall<API.AddController>) throws(DatabaseError) {
        try changeRoster(call, name: call.request.name) { (name) throws(DatabaseError) in
            try addition(of: name, at: call.request.address)
        }
    }

    func removeController(_ call: APICall<API.RemoveController>) throws(DatabaseError) {
        try changeRoster(call, name: call.request.name) { (name) throws(DatabaseError) in
            try dismissal(of: name)
        }
    }

    private func changeRoster<Request>(
        _ call: APICall<Request>, name: String,
        _ command: (String) throws(DatabaseError) -> MetadataCommand
    ) throws(DatabaseError) where Request.Response == ControllersView {
        guard let store = quorum?.store else {
            throw DatabaseError(
                .refused,
                "the metadata is in etcd: to add a controller, start it with the same "
                    + "etcd.endpoints and etcd.prefix; to remove one, stop it"
            )
        }
        guard (1...Limits.daemonNameBytesMax).contains(name.utf8.count) else {
            throw DatabaseError(
                .invalidRequest,
                "a controller name must have 1 to \(Limits.daemonNameBytesMax) bytes")
        }
        store.submit(try command(name)) { [unowned self] result in
            var refusal: DatabaseError?
            switch result {
            case .success: break
            case .failure(.failed(let error)): refusal = error
            case .failure(let error): refusal = DatabaseError(.refused, error.description)
            }
            auditAnswer(refusal, call.token, of: call.caller.id)
            if let refusal { call.fail(refusal) } else { call.succeed(controllersView()) }
        }
    }

    private func addition(of name: String, at address: String) throws(DatabaseError)
        -> MetadataCommand
    {
        let place = try SocketAddress.parse(address)
        guard !place.isEveryInterface else {
            throw DatabaseError(
                .invalidRequest,
                "\(address) is a wildcard address; use one that other machines can reach")
        }
        let parsed = place.description
        // Tried on a copy: what the roster would refuse is refused before it is logged.
        var roster = quorum?.replica?.image.roster ?? ControllerRoster()
        _ = try roster.admit(name: name, address: parsed)
        return .admit(name: name, address: parsed)
    }

    private func dismissal(of name: String) throws(DatabaseError) -> MetadataCommand {
        if let objection = quorum?.replica?.objection(toDismissing: name, now: loop.now) {
            throw objection
        }
        guard let member = quorum?.replica?.image.roster.member(named: name) else {
            throw DatabaseError(.refused, "there is no controller \(name)")
        }
        return .dismiss(member.replica)
    }

    private func controllersView() -> ControllersView {
        var view = home.controllersView(acting: actingTerm, admin: settings.adminAddress)
        view.rpc = ownAddress
        view.controllers = view.controllers.map(\.placed)
        return view
    }
}
