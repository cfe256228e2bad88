import BuildInfo
import Glibc
import KVBase
import NodeCore
import ReplicatedLog

/// A node's identity, stored in each data directory. A directory belongs to one node of one cluster forever, at one
/// position in the node's list, by which the cluster map locates replicas. A wiped directory has no identity, and a
/// node whose directories are all wiped registers as a new one.
struct NodeIdentity: Hashable {
    var node: NodeID
    var cluster: UInt64
    /// The position of the data directory in the node's configuration, from 0. `diskCount` is the number of data
    /// directories.
    var disk: Int
    var diskCount: Int

    private static let fileName = "identity"

    /// The contents of a data directory's identity file: the node's identity and its format versions.
    typealias Found = (identity: NodeIdentity, levels: DiskFormatVersions)

    /// Reads the identity file of a data directory. Returns nil if the directory has none. Format versions below
    /// `lowest` are read as `lowest`, since the node refuses or raises them before it opens the directory.
    static func read(directory: String) throws(DatabaseError) -> Found? {
        let path = "\(directory)/\(fileName)"
        guard let bytes = try DurableFile.read(path) else { return nil }
        let fields = String(decoding: bytes, as: UTF8.self).split(separator: "\n").map {
            $0.split(separator: " ", maxSplits: 1).map(String.init)
        }
        func value(_ key: String) throws(DatabaseError) -> String {
            guard let field = fields.first(where: { $0.count == 2 && $0[0] == key }) else {
                throw DatabaseError(.damaged, "\(path): no \(key)")
            }
            return field[1]
        }
        let damaged = DatabaseError(.damaged, "\(path) is damaged")
        func mark() throws(DatabaseError) -> FormatVersion {
            guard let level = UInt8(try value("level")) else { throw damaged }
            return try FormatVersionMarker(formatVersion: level, version: try value("version"))
                .known(
                    in: directory)
        }
        var formatVersions = DiskFormatVersions()
        switch Int(try value("format")) ?? 0 {
        case 1: break
        case 2:
            formatVersions.mark = try mark()
            guard
                let finalized = UInt8(try value("in-force")).flatMap({ FormatVersion(stored: $0) }
                )
            else { throw damaged }
            formatVersions.finalized = finalized
        case let later where later > 2:
            // If the newer file still has a version marker, its error names the release to install.
            do throws(DatabaseError) {
                _ = try mark()
            } catch {
                if error.fault == .newer { throw error }
            }
            throw EncodingVersion.newer(path, later, known: 2)
        default: throw damaged
        }
        guard let node = UInt32(try value("node")),
            let cluster = UInt64(try value("cluster"), radix: 16),
            let disk = Int(try value("disk")), let count = Int(try value("disks"))
        else { throw damaged }
        let identity = NodeIdentity(
            node: NodeID(node), cluster: cluster, disk: disk, diskCount: count)
        return (identity, formatVersions)
    }

    /// Writes the identity durably to the given data directories.
    func write(
        to directories: [(disk: Int, path: String)], _ formatVersions: DiskFormatVersions
    ) throws(DatabaseError) {
        for (disk, path) in directories {
            var own = self
            own.disk = disk
            try own.write(directory: path, formatVersions)
        }
    }

    /// Writes the identity file of one directory durably.
    private func write(directory: String, _ formatVersions: DiskFormatVersions)
        throws(DatabaseError)
    {
        let mark = formatVersions.mark ?? formatVersions.finalized
        let text = """
            format 2
            node \(node)
            cluster \(hex(cluster))
            disk \(disk)
            disks \(diskCount)
            level \(mark.rawValue)
            version \(BuildInfo.version)
            in-force \(formatVersions.finalized.rawValue)

            """
        try DurableFile.replace("\(directory)/\(Self.fileName)", with: Bytes(text.utf8))
    }

    /// Returns the identity that the data directories share, with the lowest of their finalized format versions, or nil
    /// if none has an identity. `found` has each directory's identity file, or nil if the directory is fresh or
    /// unreadable. Throws if the directories belong to different nodes, or their order has changed.
    static func common(
        of found: [Found?], in directories: [String]
    ) throws(DatabaseError) -> Found? {
        var common: (directory: String, found: Found)?
        for (position, own) in found.enumerated() {
            guard let own else { continue }
            let directory = directories[position]
            guard own.identity.disk == position else {
                throw DatabaseError(
                    .storageFailed,
                    "\(directory) was data directory \(own.identity.disk + 1) and is now"
                        + " \(position + 1): keep the order of data directories; replace a lost"
                        + " directory with an empty one, and add new directories at the end")
            }
            guard var first = common else {
                common = (directory, own)
                continue
            }
            let (one, other) = (first.found.identity, own.identity)
            guard one.node == other.node, one.cluster == other.cluster else {
                throw DatabaseError(
                    .storageFailed,
                    "the data directories are from different nodes: \(directory) belongs to"
                        + " node \(other.node), \(first.directory) to \(one.node)")
            }
            first.found.levels.finalized = min(first.found.levels.finalized, own.levels.finalized)
            if first.found.levels.mark != own.levels.mark { first.found.levels.mark = nil }
            common = first
        }
        common?.found.identity.diskCount = directories.count
        return common?.found
    }
}
