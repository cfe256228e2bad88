import KVBase

/// A certificate request, sent only to a controller whose certificate has been verified.
public struct AdmissionRequest: Hashable, Sendable {
    /// The credential with which the requester proves its identity. The tags that `encode` writes for the cases are
    /// part of the wire format.
    public enum Credential: Hashable, Sendable {
        /// A new daemon presents the number and secret of a `JoinToken`.
        case token(number: UInt64, secret: Bytes)
        /// A user presents a password.
        case password(Bytes)
        /// A renewal presents the current, possibly expired certificate for the same key, in DER. Replaying the request
        /// is useless without the private key.
        case renewal(certificate: Bytes)
        /// A daemon that was a member before certificates existed asks on its open connection,
        /// while the cluster goes from `open` to `accept`.
        case membership
    }

    public var identity: Identity
    /// A PKCS #10 request in DER, which holds the public key and is signed with its private key.
    public var signingRequest: Bytes
    public var proof: Credential
    /// For routers only, the names and addresses to put in the certificate that clients see.
    public var hosts: [String]

    public init(identity: Identity, signingRequest: Bytes, proof: Credential, hosts: [String] = [])
    {
        self.identity = identity
        self.signingRequest = signingRequest
        self.proof = proof
        self.hosts = hosts
    }

    public func encode(into writer: inout ByteWriter) {
        identity.encode(into: &writer)
        writer.write(signingRequest)
        switch proof {
        case .token(let number, let secret):
            writer.write(UInt8(1))
            writer.write(number)
            writer.write(secret)
        case .password(let password):
            writer.write(UInt8(2))
            writer.write(password)
        case .renewal(let certificate):
            writer.write(UInt8(3))
            writer.write(certificate)
        case .membership: writer.write(UInt8(4))
        }
        writer.write(list: hosts) { writer, host in writer.write(host) }
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        identity = try Identity(from: &reader)
        signingRequest = try reader.readBytes()
        switch try reader.readUInt8() {
        case 1: proof = .token(number: try reader.readUInt64(), secret: try reader.readBytes())
        case 2: proof = .password(try reader.readBytes())
        case 3: proof = .renewal(certificate: try reader.readBytes())
        case 4: proof = .membership
        case let other:
            throw DatabaseError(
                .malformed, "protocol error: unknown authentication method \(other)")
        }
        hosts = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readString()
        }
    }
}

/// A controller's answer to an `AdmissionRequest`: the issued certificates and the security state, which the requester
/// stores.
public struct Admission: Hashable, Sendable {
    /// The certificate in DER.
    public var certificate: Bytes
    /// Routers only: the DER certificate for clients that verify host names.
    public var hostCertificate: Bytes?
    public var state: SecurityState

    public init(certificate: Bytes, hostCertificate: Bytes? = nil, state: SecurityState) {
        self.certificate = certificate
        self.hostCertificate = hostCertificate
        self.state = state
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(certificate)
        writer.write(hostCertificate)
        state.encode(into: &writer)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        certificate = try reader.readBytes()
        hostCertificate = try reader.readOptionalBytes()
        state = try SecurityState(from: &reader)
    }
}
