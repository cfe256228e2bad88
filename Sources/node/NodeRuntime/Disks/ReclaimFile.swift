import Glibc
import KVBase
import NodeCore
import ReplicatedLog
import ShardCore

/// The file that keeps a disk's deleted but unreclaimed ranges across restarts. Reclaiming changes no record, so a file
/// that is stale, damaged or cannot be written is no error, and older releases can ignore it.
///
/// Layout: the list of ranges of the LSM engine, then that of the B+ tree.
struct ReclaimFile: Sendable {
    private static let engines: [EngineKind] = [.lsm, .btree]
    private static let bytesMax = 16 << 20

    private let path: String

    init(in directory: String) { path = directory + "/reclaims" }

    func load() -> Reclaims {
        guard let bytes = try? DurableFile.read(path, bytesMax: Self.bytesMax) else {
            return Reclaims()
        }
        let loaded = try? ByteReader.decode(bytes) { (reader) throws(DatabaseError) -> Reclaims in
            var reclaims = Reclaims()
            for engine in Self.engines {
                for range in try reader.readRanges() where range.end != nil {
                    reclaims.add(range, of: engine)
                }
            }
            return reclaims
        }
        return loaded ?? Reclaims()
    }

    /// Saves the ranges that await reclamation, or deletes the file if there are none. It blocks, and ignores errors.
    func save(_ work: Reclaims.Work) {
        guard !work.isEmpty else {
            unlink(path)
            return
        }
        var writer = ByteWriter()
        for engine in Self.engines { writer.write(ranges: work[engine] ?? []) }
        try? DurableFile.replace(path, with: writer.bytes, bytesMax: Self.bytesMax)
    }
}
