import Checksum
import Glibc
import KVBase
import LoadHistory
import ReplicatedLog

/// The files `heat`, `heat-nodes` and `heat-clients` in a controller's data directory: its copy of the history of load.
/// The layout is an 8-byte magic that ends in the format version, the 8-byte cluster ID, the records, and a 4-byte
/// CRC32C of all that.
struct HeatFile: Sendable {
    private static let magic: UInt64 = 0x3130_5441_4548_4B52  // "RKHEAT01"
    /// The file size limit, which is far above the size of any history.
    private static let bytesMax = 64 << 20

    static let kinds: [HeatPart.Kind?] = [nil] + HeatPart.Kind.allCases

    let path: String
    let cluster: UInt64

    /// Returns the file for the per-node or per-client history, or this file if `kind` is nil.
    func of(_ kind: HeatPart.Kind?) -> HeatFile {
        switch kind {
        case nil: self
        case .nodes: HeatFile(path: path + "-nodes", cluster: cluster)
        case .clients: HeatFile(path: path + "-clients", cluster: cluster)
        }
    }

    /// Reads the file's records, or returns none if it is missing or belongs to another cluster. Throws `.newer` if a
    /// later release wrote it, and `.damaged` if it is corrupt.
    func read() throws(DatabaseError) -> [HeatRecord] {
        guard let bytes = try DurableFile.read(path, bytesMax: Self.bytesMax) else { return [] }
        do throws(DatabaseError) {
            return try decode(bytes)
        } catch {
            guard error.fault != .newer else { throw error }
            throw DatabaseError(.damaged, "\(path) is damaged: \(error.message)")
        }
    }

    private func decode(_ bytes: Bytes) throws(DatabaseError) -> [HeatRecord] {
        try bytes.withRawBytes { (raw) throws(DatabaseError) in
            guard raw.count >= 20 else { throw DatabaseError(.malformed, "the file is truncated") }
            let sealed = UnsafeRawBufferPointer(rebasing: raw[..<(raw.count - 4)])
            let sum = raw.loadUnaligned(fromByteOffset: sealed.count, as: UInt32.self)
            guard crc32c(sealed) == UInt32(littleEndian: sum) else {
                throw DatabaseError(.malformed, "its checksum does not match")
            }
            var reader = ByteReader(sealed)
            let magic = try reader.readUInt64()
            guard magic == Self.magic else {
                throw EncodingVersion.newer(path, magic: magic, known: Self.magic)
                    ?? DatabaseError(.malformed, "it is not a load history file")
            }
            guard try reader.readUInt64() == cluster else { return [] }
            return try [HeatRecord](from: &reader)
        }
    }

    func write(_ records: [HeatRecord]) throws(DatabaseError) {
        var writer = ByteWriter()
        writer.write(Self.magic)
        writer.write(cluster)
        records.encode(into: &writer)
        writer.write(writer.bytes.withUnsafeBytes { crc32c($0) })
        do throws(DatabaseError) {
            try DurableFile.replace(path, with: writer.bytes, bytesMax: Self.bytesMax)
        } catch {
            // On a full disk, the metadata needs the remaining space.
            unlink(path + ".tmp")
            throw error
        }
    }
}

extension [HeatRecord] {
    func encode(into writer: inout ByteWriter) {
        for record in self { record.encode(into: &writer) }
    }

    /// Reads records until the input ends.
    init(from reader: inout ByteReader) throws(DatabaseError) {
        self = []
        while !reader.isAtEnd { append(try HeatRecord(from: &reader)) }
    }
}
