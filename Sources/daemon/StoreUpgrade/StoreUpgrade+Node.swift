import KVBase
import ReplicatedLog

extension StoreUpgrade {
    /// Raises the identity files in a node's data directories, blocking. Returns whether any was raised. Throws, and
    /// changes nothing, if the node needs an upgrade that is not allowed.
    ///
    /// One disk at a supported version proves that the cluster has reached it, or that the operator has allowed the
    /// upgrade. The others, which were faulty then or not reached before a crash, follow it without the setting.
    public func raiseNode(directories: [String]) throws(DatabaseError) -> Bool {
        let (old, isWhollyOld) = try oldFiles(in: directories)
        var failures: [DatabaseError] = []
        for file in old {
            do throws(DatabaseError) { try file.raise(to: marker) } catch { failures.append(error) }
        }
        // A faulty disk must cost no more than its own replicas.
        if isWhollyOld, failures.count == old.count { throw failures[0] }
        return failures.count < old.count
    }

    /// Throws if `raiseNode` would refuse the directories. Changes nothing.
    public func checkNode(directories: [String]) throws(DatabaseError) {
        _ = try oldFiles(in: directories)
    }

    /// Returns the identity files to raise, and whether the node has only such files. Throws if that is not allowed.
    private func oldFiles(in directories: [String]) throws(DatabaseError) -> (
        files: [IdentityFile], areAll: Bool
    ) {
        let files = directories.compactMap { IdentityFile(in: $0) }
        let old = files.filter { $0.finalized < Self.lowest }
        guard let first = old.first, old.count == files.count else { return (old, false) }
        try requirePermission(toRaise: first.directory, from: first.finalized)
        return (old, true)
    }
}

/// The identity file of a node's data directory: lines of a key, a space and a value.
private struct IdentityFile {
    let directory: String
    /// The format version that the node knew to be finalized. The marker `level` may be one higher, but a hold can have
    /// cancelled that finalization.
    let finalized: UInt8
    /// The lines that identify the node and the disk.
    private let identity: [Substring]

    /// Returns nil if the file is missing or unreadable, which the node handles when it opens the directory.
    init?(in directory: String) {
        guard let bytes = try? DurableFile.read("\(directory)/identity") else { return nil }
        let lines = String(decoding: bytes, as: UTF8.self).split(separator: "\n")
        func line(_ key: String) -> Substring? { lines.first { $0.hasPrefix(key + " ") } }
        func number(_ key: String) -> UInt8? {
            line(key).flatMap { UInt8($0.dropFirst(key.count + 1)) }
        }
        let keys = ["node", "cluster", "disk", "disks"]
        let identity = keys.compactMap(line)
        let finalized: UInt8? =
            switch number("format") {
            case 1: StoreUpgrade.unmarked
            case 2: number("in-force")
            default: nil
            }
        guard let finalized, identity.count == keys.count else { return nil }
        (self.directory, self.finalized, self.identity) = (directory, finalized, identity)
    }

    func raise(to marker: FormatVersionMarker) throws(DatabaseError) {
        // A node of the old release that still runs holds this lock.
        let lock = try DirectoryLock(directory: directory)
        defer { withExtendedLifetime(lock) {} }
        let text = """
            format 2
            \(identity.joined(separator: "\n"))
            level \(marker.formatVersion)
            version \(marker.version)
            in-force \(marker.formatVersion)

            """
        try DurableFile.replace("\(directory)/identity", with: Bytes(text.utf8))
    }
}
