import KVBase

/// The sources of the scripts that a program calls with EVALSHA, without duplicates.
public struct ProgramScripts: Sendable {
    public struct Script: Sendable {
        /// The SHA-1 digest of the source in lower-case hexadecimal. Leaders rely on it without hashing the source.
        public let digest: Bytes
        public let source: Bytes

        public init(digest: Bytes, source: Bytes) {
            self.digest = digest
            self.source = source
        }

        /// The script's encoded size in bytes.
        public var byteCount: Int { digest.count + source.count + 8 }
    }

    private var scripts: [Script] = []
    /// The index in `scripts` of each script except the first, by digest. The usual program with one script thus needs
    /// no dictionary.
    private var positions: [HashedBytes: Int] = [:]
    /// The encoded size of all scripts.
    public private(set) var byteCount = 0

    public init() {}

    public var isEmpty: Bool { scripts.isEmpty }

    public func source(of digest: UnsafeRawBufferPointer) -> Bytes? {
        guard let first = scripts.first else { return nil }
        if first.digest.withUnsafeBytes({ compareBytes($0, digest) }) == 0 { return first.source }
        return positions[HashedBytes(Bytes(digest))].map { scripts[$0].source }
    }

    public func contains(_ script: Script) -> Bool {
        script.digest.withUnsafeBytes(source) != nil
    }

    /// Adds the script unless it is present.
    public mutating func insert(_ script: Script) {
        guard !contains(script) else { return }
        if !isEmpty { positions[HashedBytes(script.digest)] = scripts.count }
        scripts.append(script)
        byteCount += script.byteCount
    }

    func encode(into writer: inout ByteWriter) {
        writer.write(list: scripts) { writer, script in
            writer.write(script.digest)
            writer.write(script.source)
        }
    }

    init(from reader: inout ByteReader) throws(DatabaseError) {
        for _ in 0..<(try reader.readUInt32()) {
            let script = Script(digest: try reader.readBytes(), source: try reader.readBytes())
            // Statistics show the digest without escapes.
            guard script.digest.count == 40,
                script.digest.allSatisfy({ 0x30...0x39 ~= $0 || 0x61...0x66 ~= $0 })
            else {
                throw DatabaseError(.malformed, "protocol error: a script has an invalid digest")
            }
            insert(script)
        }
    }
}
