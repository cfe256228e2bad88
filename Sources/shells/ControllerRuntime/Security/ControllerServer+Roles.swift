// Authorization of admin calls by role.

import ControllerCore
import KVBase
import RPC
import SecurityCore
import ShardCore
import Trust

extension ControllerServer {
    /// Nil: no role. Unauthenticated callers get here only if authentication is optional, and have full access.
    func role(of speaker: Speaker) -> OperatorRole? {
        switch speaker {
        case .nobody: return .admin
        case .joiner: return nil
        case .member(let identity): return keyring.state.role(of: identity)
        }
    }

    /// Refuses a restore that would disclose records which its caller may not read.
    func authorize(_ restore: RestoreRequest, by speaker: Speaker) throws(DatabaseError) {
        func scope(_ name: String) -> RecordScope {
            name == Table.ofNames ? .keyspace : .table(name)
        }
        let (source, state) = (restore.source.name, keyring.state)
        // Any other speaker that may restore is an admin.
        guard case .member(let identity) = speaker, identity.kind == .user,
            let caller = state.user(named: identity.name),
            let reader = state.unauthorizedReader(
                ofCopy: scope(restore.name), from: scope(source), by: caller)
        else { return }
        throw DatabaseError(
            .refused,
            "user \(reader.name) may read \(restore.name) but not \(source), so this restore needs read "
                + "permission on \(source) or the role admin; choose another name, or ask an admin")
    }

    /// The error for a caller without the required role; nil if the call is allowed.
    func refusal(of verb: AdminVerb, to speaker: Speaker) -> DatabaseError? {
        let role = role(of: speaker)
        if let role, role >= verb.role { return nil }
        guard case .member(let identity) = speaker, identity.kind == .user else {
            return DatabaseError(.refused, "\(verb.name) is for operators only")
        }
        let name = identity.name
        guard let user = keyring.state.user(named: name), user.isEnabled else {
            return DatabaseError(
                .unauthenticated, "there is no user \(name), or it is disabled")
        }
        return DatabaseError(
            .refused,
            "\(verb.name) needs the role \(verb.role.name), and \(name) has "
                + (role.map { "the role \($0.name)" } ?? "none")
                + "; an admin can give it: "
                + Shell.kvctl("user set", name, flags: ["--role", verb.role.name]))
    }
}
