// The legacy metadata format, from when a single process stored the metadata. It is read once, and becomes the first
// replica of a Raft group.
//
// The directory has `snapshot-S` and `log-S`, where S (16 hexadecimal digits) is the sequence number of the last
// mutation in the snapshot, after which the log starts.
//
// Sizes are in bytes, and numbers are little-endian. A snapshot has a magic (8), the sequence number (8), the state,
// and a CRC32C of all these (4). A log record has the body length (4), the sequence number (8), a CRC32C of the body
// (4), a CRC32C of the preceding 16 bytes (4), the marker 0x5A, the body, and the marker 0xA5. The markers are not
// zero, so that unwritten space, which reads as zeros, can be told from corruption.

import Checksum
import Glibc
import KVBase
import MetadataCore

/// Reads a metadata directory in the legacy single-process format, so that it can be converted to a Raft replica.
struct FormerStore {
    private static let snapshotMagic: UInt64 = 0x3130_5041_4E53_4B52  // "RKSNAP01"
    private static let headerByteCount = 21

    /// The recovered metadata. Its leases have their full TTL from the time of the recovery.
    private(set) var state = RevisionedState()
    /// The sequence number of the last mutation in `state`.
    private var sequence: UInt64 = 0

    /// Recovers the state from the newest snapshot and the logs. Throws, naming the file, if one is damaged or missing.
    init(_ directory: String, now: Instant) throws(DatabaseError) {
        let names = try listDirectory(directory)
        func files(_ prefix: String) -> [(path: String, sequence: UInt64)] {
            names.filter { $0.hasPrefix(prefix) }.compactMap { name in
                UInt64(hex: name.dropFirst(prefix.utf8.count)).map { ("\(directory)/\(name)", $0) }
            }
        }
        let logs = files("log-")
        if let newest = files("snapshot-").last {
            (sequence, state) = try ChecksummedFile.read(
                try readFile(newest.path), from: newest.path, [Self.snapshotMagic]
            ) { (reader, _) throws(DatabaseError) in
                (try reader.readUInt64(), try RevisionedState(from: &reader, now: now))
            }
            guard sequence == newest.sequence else {
                throw Self.damage(
                    newest.path, at: 8, "the file has the unexpected sequence number \(sequence)")
            }
        } else if let first = logs.first, first.sequence > 0 {
            throw DatabaseError(
                .damaged, "\(directory): the snapshot that precedes \(first.path) is missing")
        }
        for log in logs {
            try replay(log.path, isLast: log.path == logs.last?.path, now: now)
        }
    }

    private mutating func replay(
        _ path: String, isLast: Bool, now: Instant
    ) throws(DatabaseError) {
        let bytes = try readFile(path)
        // A record that reaches beyond the last byte that is not zero was never finished.
        let written = (bytes.lastIndex { $0 != 0 } ?? -1) + 1
        var offset = 0
        while offset < bytes.count {
            let body = offset + Self.headerByteCount
            func load(_ index: Int) -> UInt32 {
                bytes.withUnsafeBytes {
                    UInt32(littleEndian: $0.loadUnaligned(fromByteOffset: index, as: UInt32.self))
                }
            }
            var end = body
            if body <= written {
                guard bytes[offset + 20] == 0x5A,
                    crc32c(Bytes(bytes[offset..<offset + 16])) == load(offset + 16)
                else { throw Self.damage(path, at: offset, "the record header is corrupt") }
                end = body + Int(load(offset)) + 1
            }
            guard body <= written, end <= written else {
                guard isLast else {
                    throw Self.damage(path, at: offset, "the file ends in the middle of a record")
                }
                return
            }
            let content = Bytes(bytes[body..<end - 1])
            guard bytes[end - 1] == 0xA5, crc32c(content) == load(offset + 12) else {
                throw Self.damage(path, at: offset, "the record body is corrupt")
            }
            let number = UInt64(load(offset + 4)) | UInt64(load(offset + 8)) << 32
            if number > sequence {
                guard number == sequence + 1 else {
                    throw Self.damage(
                        path, at: offset,
                        "records are out of order: sequence \(number) follows \(sequence)")
                }
                do throws(DatabaseError) {
                    let mutation = try ByteReader.decode(content) {
                        (reader) throws(DatabaseError) in try MetadataMutation(from: &reader)
                    }
                    state.apply(mutation, now: now)
                } catch {
                    throw Self.damage(path, at: offset, error.message)
                }
                sequence = number
            }
            offset = end
        }
    }

    private static func damage(_ path: String, at offset: Int, _ what: String) -> DatabaseError {
        DatabaseError(.damaged, "\(path) is damaged at byte \(offset): \(what)")
    }
}

extension MetadataRaftFiles {
    /// Converts the legacy single-process store in the directory `older` into the first replica of a new metadata group
    /// in this directory. Returns the replica's identity, which may exist already, or nil if there is neither a replica
    /// nor a legacy store. `cluster` derives the cluster ID from the old state.
    ///
    /// `older` is renamed to `older.converted` only once the new replica is durable, with its identity written last, so
    /// a crash leaves one of the two intact.
    public func convert(
        older: String, name: String, address: String, now: Instant,
        cluster: (RevisionedState) throws(DatabaseError) -> UInt64
    ) throws(DatabaseError) -> MetadataRaftIdentity? {
        let old = access(older, F_OK) == 0 ? try listDirectory(older) : []
        let holdsStore = old.contains { $0.hasPrefix("log-") || $0.hasPrefix("snapshot-") }
        if let identity = try identity() {
            if holdsStore { try retire(older) }
            return identity
        }
        guard holdsStore else { return nil }
        let state = try FormerStore(older, now: now).state
        let identity = MetadataRaftIdentity(
            cluster: try cluster(state), replica: ReplicaID(1), name: name)
        try create(
            identity, image: MetadataImage(founder: name, address: address, state: state))
        try retire(older)
        return identity
    }

    private func retire(_ older: String) throws(DatabaseError) {
        guard rename(older, older + ".converted") == 0 else {
            throw systemError("rename \(older)")
        }
    }
}
