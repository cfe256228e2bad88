// Bearer tokens for the HTTP API.

import SecurityCore

extension API {
    public struct CreateAPIToken: APIRequest {
        public static let endpoint = Endpoint(
            "api-token.create", .admin, .changes, "Register an API token by its SHA-256 hash")
        public var name: String
        public var role: String
        /// The SHA-256 of the token, in hexadecimal.
        public var secret: String
        /// The token's lifetime in seconds, or nil if it never expires.
        public var seconds: Double?

        public init(name: String, role: String, secret: String, seconds: Double? = nil) {
            self.name = name
            self.role = role
            self.secret = secret
            self.seconds = seconds
        }
    }

    public struct ListAPITokens: APIRequest {
        public typealias Response = APITokensView
        public static let endpoint = Endpoint("api-token.list", .viewer, .reads, "List API tokens")

        public init() {}
    }

    public struct RevokeAPIToken: APIRequest {
        public static let endpoint = Endpoint(
            "api-token.revoke", .admin, .changes, "Revoke an API token")
        public var name: String

        public init(name: String) {
            self.name = name
        }
    }
}

public struct APITokenView: Codable, Sendable {
    public var name: String
    public var role: String
    /// The creation time, in Unix milliseconds.
    public var createdAt: UInt64
    public var expiresAt: Nullable<UInt64>
    public var expired: Bool

    public init(
        name: String, role: String, createdAt: UInt64, expiresAt: Nullable<UInt64>, expired: Bool
    ) {
        self.name = name
        self.role = role
        self.createdAt = createdAt
        self.expiresAt = expiresAt
        self.expired = expired
    }
}

public struct APITokensView: Codable, Sendable {
    public var tokens: [APITokenView]

    public init(tokens: [APITokenView]) {
        self.tokens = tokens
    }
}
