import AdminAPI
import ControllerCore
import Cryptography
import EventLoop
import KVBase
import SecurityCore

extension AdminVerb {
    static var apiTokens: [AdminVerb] {
        [
            AdminVerb(API.CreateAPIToken.self) { $0.apiTokens.createAPIToken },
            AdminVerb(API.ListAPITokens.self) { $0.apiTokens.listAPITokens },
            AdminVerb(API.RevokeAPIToken.self) { $0.apiTokens.revokeAPIToken },
        ]
    }
}

/// Handles the verbs of `kvctl api-token`.
struct APITokenVerbs {
    let context: AdminContext

    func createAPIToken(_ call: APICall<API.CreateAPIToken>) throws(DatabaseError) {
        let (request, now) = (call.request, EventLoop.wallClockMillis())
        guard let role = OperatorRole(named: request.role) else {
            throw DatabaseError(.invalidRequest, "the role must be viewer, operator or admin")
        }
        guard let hash = try? HexText.decode(request.secret), hash.count == SHA256.byteCount else {
            throw DatabaseError(
                .invalidRequest, "the argument secret must be the token's SHA-256 in hexadecimal")
        }
        if let seconds = request.seconds, seconds < 1 || seconds > 3_650 * 86_400 {
            throw DatabaseError(.invalidRequest, "the TTL of an API token must be from 1s to 3650d")
        }
        let token = APIToken(
            name: request.name, role: role, secretHash: hash, createdAt: now,
            expiresAt: request.seconds.map { now + UInt64($0 * 1_000) })
        context.submit(.api(.createToken(token)), call)
    }

    func listAPITokens(_ call: APICall<API.ListAPITokens>) throws(DatabaseError) {
        let controller = try context.controller()
        let tokens = controller.api.tokens.stored.map {
            APITokenView(
                name: $0.name, role: $0.role.name, createdAt: $0.createdAt,
                expiresAt: Nullable($0.expiresAt),
                expired: $0.isExpired(at: EventLoop.wallClockMillis()))
        }
        call.succeed(APITokensView(tokens: tokens))
    }

    func revokeAPIToken(_ call: APICall<API.RevokeAPIToken>) throws(DatabaseError) {
        context.submit(.api(.revokeToken(call.request.name)), call)
    }
}
