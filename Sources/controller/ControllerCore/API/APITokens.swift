// Bearer tokens for the HTTP API.

import KVBase
import SecurityCore

public struct APIToken: Hashable, Sendable {
    public let name: String
    public let role: OperatorRole
    /// SHA-256 of the token. The token itself is never stored.
    public let secretHash: Bytes
    /// The creation time, in Unix milliseconds.
    public let createdAt: UInt64
    public let expiresAt: UInt64?

    public init(
        name: String, role: OperatorRole, secretHash: Bytes, createdAt: UInt64, expiresAt: UInt64?
    ) {
        self.name = name
        self.role = role
        self.secretHash = secretHash
        self.createdAt = createdAt
        self.expiresAt = expiresAt
    }

    public func isExpired(at wallClock: UInt64) -> Bool { wallClock >= expiresAt ?? .max }

    func encode(into writer: inout ByteWriter) {
        writer.write(name)
        writer.write(role.rawValue)
        writer.write(secretHash)
        writer.write(createdAt)
        writer.write(expiresAt ?? UInt64.max)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        name = try reader.readString()
        role = try reader.readEnum()
        secretHash = try reader.readBytes()
        createdAt = try reader.readUInt64()
        let end = try reader.readUInt64()
        expiresAt = end == .max ? nil : end
    }
}

public struct APITokens: Sendable {
    public static let countMax = 1_000

    /// The durable tokens, sorted by name. Only these authenticate requests.
    public private(set) var stored: [APIToken]
    /// The tokens including changes that are not durable yet, sorted by name.
    private(set) var accepted: [APIToken]

    init(_ tokens: [APIToken]) {
        stored = tokens.sorted { $0.name < $1.name }
        accepted = stored
    }

    /// Returns the unexpired token with this hash. The search need not run in constant time,
    /// because a prefix of a hash reveals nothing about the token.
    public func token(withHash hash: Bytes, at wallClock: UInt64) -> APIToken? {
        stored.first { $0.secretHash == hash && !$0.isExpired(at: wallClock) }
    }

    mutating func create(_ token: APIToken) throws(DatabaseError) {
        guard Identity.isValidName(token.name) else {
            throw DatabaseError(
                .invalidRequest,
                "an API token name must have 1 to \(Limits.daemonNameBytesMax) letters, "
                    + "digits or -_.@~")
        }
        if let other = accepted.first(where: {
            $0.name == token.name || $0.secretHash == token.secretHash
        }) {
            throw DatabaseError(
                .refused,
                other.name == token.name
                    ? "API token \(other.name) already exists; choose another name, or revoke it first"
                    : "API token \(other.name) has the same secret; generate a new secret"
            )
        }
        guard accepted.count < Self.countMax else {
            throw DatabaseError(
                .refused,
                "a cluster can have at most \(Self.countMax) API tokens; revoke unused or "
                    + "expired ones")
        }
        accepted.insert(token, at: accepted.count { $0.name < token.name })
    }

    /// Removes the named token from `accepted`, or throws if there is no such token. Repeating the call succeeds until
    /// the revocation is durable.
    mutating func revoke(_ name: String) throws(DatabaseError) {
        guard (accepted + stored).contains(where: { $0.name == name }) else {
            throw DatabaseError(
                .refused, "there is no API token \(name.prefix(128)); see: kvctl api-token list")
        }
        accepted.removeAll { $0.name == name }
    }

    /// Records that `tokens`, an earlier value of `accepted`, is now durable.
    mutating func didStore(_ tokens: [APIToken]) { stored = tokens }
}
