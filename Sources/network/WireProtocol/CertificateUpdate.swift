import KVBase

/// Presents a renewed certificate on an open connection, which can then outlast its original certificate.
public struct CertificateUpdate: Hashable, Sendable {
    /// DER certificates: the leaf, then any intermediates.
    public var chain: [Bytes]
    /// The new key's signature over the connection's TLS channel binding, a secret that only its two sides know.
    public var signature: Bytes

    public init(chain: [Bytes], signature: Bytes) {
        self.chain = chain
        self.signature = signature
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(list: chain) { writer, certificate in writer.write(certificate) }
        writer.write(signature)
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        chain = try reader.readList(elementBytesMin: 4) { (reader) throws(DatabaseError) in
            try reader.readBytes()
        }
        signature = try reader.readBytes()
    }
}
