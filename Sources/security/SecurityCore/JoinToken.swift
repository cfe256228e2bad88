import KVBase

/// The credential with which a new daemon gets its certificate. Its text is `RKJ1.` and the base64url of the CA's
/// fingerprint (32 bytes), a number (8), a secret (16) and their CRC32C (4). The metadata stores only a hash of the
/// secret.
public struct JoinToken: Hashable, Sendable {
    public static let fingerprintByteCount = 32
    public static let secretByteCount = 16

    /// The CA's fingerprint. The client sends the secret only to a server that this CA signed.
    public var fingerprint: Bytes
    public var number: UInt64
    public var secret: Bytes

    public init(fingerprint: Bytes, number: UInt64, secret: Bytes) {
        precondition(fingerprint.count == Self.fingerprintByteCount)
        precondition(secret.count == Self.secretByteCount)
        self.fingerprint = fingerprint
        self.number = number
        self.secret = secret
    }

    private static let prefix = "RKJ1."
    private static let byteCount = fingerprintByteCount + 8 + secretByteCount + 4

    /// Returns the token's text. `checksum` must compute CRC32C.
    public func text(checksum: (Bytes) -> UInt32) -> String {
        var writer = ByteWriter(reserving: Self.byteCount)
        writer.writeRaw(fingerprint)
        writer.write(number)
        writer.writeRaw(secret)
        writer.write(checksum(writer.bytes))
        var text: Bytes = []
        Base64.append(writer.take(), to: &text)
        return Self.prefix + Self.replacing("+/", by: "-_", in: text)
    }

    /// Parses a token, ignoring white space, quotes and invisible characters. Throws `.invalidRequest` with the cause.
    public init(_ text: String, checksum: (Bytes) -> UInt32) throws(DatabaseError) {
        let allowed = text.unicodeScalars.filter {
            $0.isASCII && !$0.properties.isWhitespace && $0 != "\"" && $0 != "'" && $0.value >= 32
        }
        let compact = String(String.UnicodeScalarView(allowed))
        guard compact.hasPrefix(Self.prefix) else {
            throw DatabaseError(
                .invalidRequest, "invalid join token: it must begin with \(Self.prefix)")
        }
        let digits = Self.replacing(
            "-_", by: "+/", in: Bytes(compact.utf8.dropFirst(Self.prefix.utf8.count)))
        guard let bytes = Base64.decode(Bytes(digits.utf8)), bytes.count == Self.byteCount,
            checksum(Bytes(bytes.dropLast(4)))
                == bytes.suffix(4).reversed().reduce(0, { $0 << 8 | UInt32($1) })
        else {
            throw DatabaseError(
                .invalidRequest,
                "the join token is truncated or corrupt: copy the whole token again")
        }
        self = try ByteReader.decode(bytes) { (reader) throws(DatabaseError) in
            let token = JoinToken(
                fingerprint: Bytes(try reader.readRaw(Self.fingerprintByteCount)),
                number: try reader.readUInt64(),
                secret: Bytes(try reader.readRaw(Self.secretByteCount)))
            _ = try reader.readUInt32()
            return token
        }
    }

    private static func replacing(_ old: String, by new: String, in text: Bytes) -> String {
        let pairs = Dictionary(uniqueKeysWithValues: zip(old.utf8, new.utf8))
        return String(decoding: text.map { pairs[$0] ?? $0 }, as: UTF8.self)
    }
}
