import ControllerCore
import RPC
import SecurityCore

/// The caller on whose behalf an admin call runs.
enum Principal {
    /// The other end of an RPC connection, a console user, or an anonymous HTTP client.
    case peer(RemotePeer)
    case token(APIToken)

    /// The caller's name in the audit log, or nil if the caller is not authenticated.
    var auditName: String? {
        switch self {
        case .peer(.member(let identity)): identity.description
        case .peer: nil
        case .token(let token): "api-token \(token.name)"
        }
    }
}
