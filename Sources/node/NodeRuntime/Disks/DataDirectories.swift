// Opening a node's data directories: each on its own, so that one that is lost costs no more than its own
// replicas.

import KVBase
import ReplicatedLog

/// A data directory that could not be opened. Its replicas are recreated elsewhere, or in this directory once it can be
/// opened again.
struct LostDisk {
    var index: Int
    var path: String
    var error: DatabaseError
}

/// Reads and opens a node's data directories, in the order of the settings. A directory whose disk is faulty is
/// recorded in `lost`, and does not keep the others from opening.
struct DataDirectories {
    let paths: [String]
    /// The identity found in the directories; nil for a new node.
    let known: NodeIdentity.Found?
    /// The identity in each directory; nil for one that is fresh or cannot be read.
    private let found: [NodeIdentity.Found?]
    private(set) var lost: [LostDisk] = []

    /// Reads the directories' identities, and changes nothing. Throws `.newer` if a later release has written there, and also
    /// throws if they belong to different nodes or are in another order than before.
    init(_ paths: [String]) throws(DatabaseError) {
        self.paths = paths
        var found: [NodeIdentity.Found?] = []
        var lost: [LostDisk] = []
        for (index, path) in paths.enumerated() {
            do throws(DatabaseError) {
                found.append(try NodeIdentity.read(directory: path))
            } catch {
                found.append(nil)
                lost.append(try LostDisk(index, path, error))
            }
        }
        self.found = found
        self.lost = lost
        known = try NodeIdentity.common(of: found, in: paths)
        // A new node begins with all of them.
        if known == nil, let first = lost.first { throw first.error }
    }

    /// Opens the directories, blocking, and throws if none works. `open` gets a directory's index and path, and whether
    /// it is known to have held data. An empty directory among others is accepted as a new disk, or as the replacement
    /// of a lost one.
    mutating func open(
        _ open: (_ index: Int, _ path: String, _ expectExisting: Bool) throws(DatabaseError) -> Disk
    ) throws(DatabaseError) -> [Disk] {
        var disks: [Disk] = []
        for (index, path) in paths.enumerated() where !lost.contains(where: { $0.index == index }) {
            do throws(DatabaseError) {
                try DurableFile.createDirectory(path)
                let disk = try open(index, path, found[index] != nil)
                try claim(disk)
                disks.append(disk)
            } catch {
                lost.append(try LostDisk(index, path, error))
            }
        }
        if disks.isEmpty, let first = lost.first { throw first.error }
        return disks
    }

    /// Writes the node's identity into the directory, if it is known and not there yet.
    private func claim(_ disk: Disk) throws(DatabaseError) {
        guard let known else { return }
        let before = found[disk.index]
        guard before != nil || !disk.holdsReplicas else {
            disk.close()
            throw DatabaseError(
                .storageFailed,
                "\(disk.path) holds replicas but no node identity file: they may be the last"
                    + " copies; move its contents aside, and keep them until kvctl doctor reports a"
                    + " healthy cluster"
            )
        }
        if before?.identity.diskCount != known.identity.diskCount {
            try known.identity.write(
                to: [(disk.index, disk.path)], before?.levels ?? known.levels)
        }
    }
}

extension LostDisk {
    fileprivate init(
        _ index: Int, _ path: String, _ error: DatabaseError
    ) throws(DatabaseError) {
        guard error.costsADisk else { throw error }
        self.init(index: index, path: path, error: error)
    }
}

extension DatabaseError {
    /// Whether this error makes the node start without the affected disk, if it has others, instead of failing to
    /// start. It is true only for faults of the disk itself, not for a lack of descriptors or for data of a later
    /// release.
    var costsADisk: Bool {
        switch fault {
        case .full, .damaged, .broken: true
        case .exhausted, .newer, nil: false
        }
    }
}
