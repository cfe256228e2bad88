// On whose behalf an admin call runs.

import ControllerCore
import RPC
import SecurityCore

enum Principal {
    /// The other end of an RPC connection, a console user, or an anonymous HTTP client.
    case peer(RemotePeer)
    case token(APIToken)

    /// Nil if it is not authenticated.
    var auditName: String? {
        switch self {
        case .peer(.member(let identity)): identity.description
        case .peer: nil
        case .token(let token): "api-token \(token.name)"
        }
    }
}
