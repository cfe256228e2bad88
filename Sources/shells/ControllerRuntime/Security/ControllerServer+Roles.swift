// Which verbs somebody may use.

import KVBase
import RPC
import SecurityCore
import Trust

extension ControllerServer {
    /// Nil: none. Who has proven nothing comes here only where nothing has to be proven, and may what it always might.
    func role(of speaker: Speaker) -> OperatorRole? {
        switch speaker {
        case .nobody: return .admin
        case .joiner: return nil
        case .member(let identity): return keyring.state.role(of: identity)
        }
    }

    /// Why whoever speaks may not use the verb, and what it takes; nil when it may.
    func refusal(of verb: AdminVerb, to speaker: Speaker) -> DatabaseError? {
        let role = role(of: speaker)
        if let role, role >= verb.role { return nil }
        guard case .member(let identity) = speaker, identity.kind == .user else {
            return DatabaseError(.refused, "\(verb.name) is for operators only")
        }
        let name = identity.name
        guard let user = keyring.state.user(named: name), user.isEnabled else {
            return DatabaseError(
                .unauthenticated, "there is no user \(name), or it is off")
        }
        return DatabaseError(
            .refused,
            "\(verb.name) needs the role \(verb.role.name), and \(name) has "
                + (role.map { "the role \($0.name)" } ?? "none")
                + "; an admin can give it: kvctl user set \(name) --role \(verb.role.name)")
    }
}
