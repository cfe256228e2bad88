// The security records that only controllers keep: join tokens and certificate holders. They
// contain no secrets. All times are in milliseconds since 1970.

import KVBase
import SecurityCore

/// The stored record of a join token. A token admits only one daemon, which is identified by its public key.
public struct JoinGrant: Hashable, Sendable {
    /// The daemon that used the token.
    public struct Use: Hashable, Sendable {
        public var identity: Identity
        /// SHA-256 of the public key.
        public var key: Bytes
        public var at: UInt64
    }

    /// The number that identifies this record. The join token contains the same number.
    public var number: UInt64
    /// SHA-256 of the token's secret.
    public var secretHash: Bytes
    public var kind: Identity.Kind
    /// The only name that the token admits. Nil admits any name that is not in use.
    public var name: String?
    public var end: UInt64
    public internal(set) var use: Use?

    public init(
        number: UInt64, secretHash: Bytes, kind: Identity.Kind, name: String?, end: UInt64
    ) {
        self.number = number
        self.secretHash = secretHash
        self.kind = kind
        self.name = name
        self.end = end
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(secretHash)
        writer.write(kind.rawValue)
        writer.write(name.map { Bytes($0.utf8) })
        writer.write(end)
        writer.write(use != nil)
        guard let use else { return }
        use.identity.encode(into: &writer)
        writer.write(use.key)
        writer.write(use.at)
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        number = try reader.readUInt64()
        secretHash = try reader.readBytes()
        let word = try reader.readString()
        guard let kind = Identity.Kind(rawValue: word) else {
            throw DatabaseError(.malformed, "corrupt join token record: invalid role \(word)")
        }
        self.kind = kind
        name = try reader.readOptionalBytes().map { String(decoding: $0, as: UTF8.self) }
        end = try reader.readUInt64()
        guard try reader.readBool() else { return }
        use = Use(
            identity: try Identity(from: &reader), key: try reader.readBytes(),
            at: try reader.readUInt64())
    }
}

/// A daemon or user to whom a certificate was issued.
public struct CertificateHolder: Hashable, Sendable {
    public var identity: Identity
    /// The SHA-256 hash of the holder's public key. A user has one key per machine, and this is the hash of the newest.
    public var key: Bytes
    /// The issue time of the holder's newest certificate, as written in its serial number, in milliseconds since 1970.
    /// It increases with each certificate.
    public var issuedAt: UInt64
    public var end: UInt64
    /// The number of the CA that signed the certificate.
    public var authority: UInt32
    /// The holder's certificates that were issued up to this time, in milliseconds since 1970, are revoked. It is 0 if
    /// none are.
    public var revokedThrough: UInt64 = 0

    /// Whether the holder's newest certificate is revoked, which frees the holder's name for reuse.
    public var isRevoked: Bool { revokedThrough >= issuedAt }

    func isValid(at clock: UInt64) -> Bool { !isRevoked && clock < end }

    public func encode(into writer: inout ByteWriter) {
        identity.encode(into: &writer)
        writer.write(key)
        writer.write(issuedAt)
        writer.write(end)
        writer.write(authority)
        writer.write(revokedThrough)
    }

    public init(
        identity: Identity, key: Bytes, issuedAt: UInt64, end: UInt64, authority: UInt32
    ) {
        self.identity = identity
        self.key = key
        self.issuedAt = issuedAt
        self.end = end
        self.authority = authority
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        identity = try Identity(from: &reader)
        key = try reader.readBytes()
        issuedAt = try reader.readUInt64()
        end = try reader.readUInt64()
        authority = try reader.readUInt32()
        revokedThrough = try reader.readUInt64()
    }
}
