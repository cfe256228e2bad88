import AdminAPI
import EventLoop
import KVBase
import MetadataCore
import MetadataStore

/// Handles the verbs that list, add and remove controllers.
struct RosterVerbs {
    let context: AdminContext
    let peers: ControllerPeers

    func listControllers(_ call: APICall<API.ListControllers>) throws(DatabaseError) {
        call.succeed(peers.roster())
    }

    func addController(_ call: APICall<API.AddController>) throws(DatabaseError) {
        try changeRoster(call, name: call.request.name) { (name) throws(DatabaseError) in
            try addition(of: name, at: call.request.address)
        }
    }

    func removeController(_ call: APICall<API.RemoveController>) throws(DatabaseError) {
        try changeRoster(call, name: call.request.name) { (name) throws(DatabaseError) in
            try removal(of: name)
        }
    }

    private func changeRoster<Request>(
        _ call: APICall<Request>, name: String,
        _ command: (String) throws(DatabaseError) -> MetadataCommand
    ) throws(DatabaseError) where Request.Response == ControllersView {
        guard let store = peers.metadataRaft?.store else {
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
        store.submit(try command(name)) { result in
            var refusal: DatabaseError?
            switch result {
            case .success: break
            case .failure(.failed(let error)): refusal = error
            case .failure(let error): refusal = DatabaseError(.refused, error.description)
            }
            context.audit.finish(refusal, call.token, of: call.caller.id)
            if let refusal { call.fail(refusal) } else { call.succeed(peers.roster()) }
        }
    }

    private func addition(of name: String, at address: String) throws(DatabaseError)
        -> MetadataCommand
    {
        let socket = try SocketAddress.parse(address)
        guard !socket.isEveryInterface else {
            throw DatabaseError(
                .invalidRequest,
                "\(address) is a wildcard address; use one that other machines can reach")
        }
        let parsed = socket.description
        // Trying it on a copy refuses an invalid change before it is logged.
        var roster = peers.metadataRaft?.replica?.image.roster ?? ControllerRoster()
        _ = try roster.admit(name: name, address: parsed)
        return .admit(name: name, address: parsed)
    }

    private func removal(of name: String) throws(DatabaseError) -> MetadataCommand {
        if let objection = peers.metadataRaft?.replica?.objection(
            toDismissing: name, now: context.core.loop.now)
        {
            throw objection
        }
        guard let member = peers.metadataRaft?.replica?.image.roster.member(named: name) else {
            throw DatabaseError(.refused, "there is no controller \(name)")
        }
        return .dismiss(member.replica)
    }
}
