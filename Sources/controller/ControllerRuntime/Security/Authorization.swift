// Authorization of admin calls by role.

import AdminAPI
import ControllerCore
import KVBase
import RPC
import SecurityCore
import ShardCore

extension SecurityState {
    /// Returns the peer's operator role, or nil if it has none. An anonymous peer is an admin, because it gets this far
    /// only if authentication is optional.
    func role(ofPeer speaker: RemotePeer) -> OperatorRole? {
        switch speaker {
        case .anonymous: return .admin
        case .joiner: return nil
        case .member(let identity): return role(of: identity)
        }
    }

    /// Throws if some user could read the restored copy but not its source table. Admins, and callers who may read the
    /// whole source, are exempt.
    func authorize(_ restore: RestoreRequest, by principal: Principal) throws(DatabaseError) {
        func scope(_ name: String) -> RecordScope {
            DatabaseID(tableName: name).map { .database($0.number) } ?? .table(name)
        }
        let source = restore.source.name
        let caller: User? =
            switch principal {
            // A token has no permissions on tables.
            case .token(let token): User(name: token.name, role: token.role)
            case .peer(.member(let identity)) where identity.kind == .user:
                user(named: identity.name)
            // Any other peer that may restore is an admin.
            case .peer: nil
            }
        guard let caller,
            let reader = unauthorizedReader(
                ofCopy: scope(restore.name), from: scope(source), by: caller)
        else { return }
        throw DatabaseError(
            .refused,
            "user \(reader.name) may read \(restore.name) but not \(source), so this restore needs read "
                + "permission on \(source) or the role admin; choose another name, or ask an admin")
    }

    /// Returns the error for a caller that lacks the role that `endpoint` requires, or nil if the call is allowed.
    func refusal(of endpoint: Endpoint, to principal: Principal) -> DatabaseError? {
        switch principal {
        case .peer(let speaker): return refusal(of: endpoint, toPeer: speaker)
        case .token(let token):
            guard token.role < endpoint.role else { return nil }
            return DatabaseError(
                .refused,
                "\(endpoint.verb) needs the role \(endpoint.role.name), but API token \(token.name) has "
                    + "the role \(token.role.name); use another token")
        }
    }

    private func refusal(of endpoint: Endpoint, toPeer speaker: RemotePeer) -> DatabaseError? {
        let role = role(ofPeer: speaker)
        if let role, role >= endpoint.role { return nil }
        guard case .member(let identity) = speaker, identity.kind == .user else {
            return DatabaseError(
                .refused, "permission denied: \(endpoint.verb) is for operators only")
        }
        let name = identity.name
        guard let user = self.user(named: name), user.isEnabled else {
            return DatabaseError(.unauthenticated, "there is no user \(name), or it is disabled")
        }
        return DatabaseError(
            .refused,
            "\(endpoint.verb) needs the role \(endpoint.role.name), and \(name) has "
                + (role.map { "the role \($0.name)" } ?? "none")
                + "; an admin can give it: "
                + Shell.kvctl("user set", name, flags: ["--role", endpoint.role.name]))
    }
}
