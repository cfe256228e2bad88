// Keeps root from leaving its files in another user's data, and explains files that were left.

import Glibc
import KVBase

/// Compares the owners in a data directory with the user of this process. Changes nothing.
public struct DirectoryOwnership: Sendable {
    /// The names of directory entries that only Rangekeeper creates. The owner of the first that exists counts as the
    /// data's owner, because the directory itself, as a mount point or container volume, often has a different owner.
    private static let markers = [
        "log", "quorum", "metadata", "security", "key.pem", "playground.lock",
    ]
    /// The user that the packages create.
    private static let serviceUser = "rangekeeper"
    /// The most directory entries that `inaccessibleFile` examines, since that search delays every start.
    private static let entriesMax = 20_000

    private let path: String

    public init(_ path: String) { self.path = path }

    /// Why this process must not write to the directory; nil if it may. Only root is refused, for a directory of
    /// another user: any other user has either been granted access, or is stopped by the kernel.
    public var refusal: String? {
        guard geteuid() == 0, let directoryOwner = Self.owner(of: path) else { return nil }
        let dataOwner = Self.markers.lazy.compactMap { Self.owner(of: "\(path)/\($0)") }.first
        let owner = dataOwner ?? directoryOwner
        guard owner != 0 else { return nil }
        let name = Self.name(of: owner)
        guard name == Self.serviceUser || (dataOwner != nil && createsFilesAsRoot) else {
            return nil
        }
        return
            "\(path) belongs to user \(name), who could not use files written by root: run this as"
            + " that user (runuser -u \(Shell.quote(name)) -- ...), or, to run as root from now on:"
            + " \(chownCommand)"
    }

    /// A message that names a file of another user that this process cannot read or write, and the remedy; nil if none
    /// is found.
    public var inaccessibleFile: String? {
        // Breadth first, so that the bound cuts off table files rather than keys and logs.
        var paths = [path]
        var next = 0
        while next < paths.count {
            let entry = paths[next]
            // Only the data directory itself is followed if it is a link.
            var status = stat()
            let result = next == 0 ? stat(entry, &status) : lstat(entry, &status)
            next += 1
            let type = status.st_mode & S_IFMT
            guard result == 0, type == S_IFDIR || type == S_IFREG else { continue }
            if status.st_uid != geteuid(), access(entry, R_OK | W_OK) != 0, errno == EACCES {
                let user = Self.name(of: geteuid())
                return
                    "\(entry) belongs to user \(Self.name(of: status.st_uid)) and is not accessible to"
                    + " \(user); if this is the right user and the disk is mounted, run: \(chownCommand)"
            }
            if type == S_IFDIR {
                paths += Self.entries(in: entry, limit: Self.entriesMax - paths.count)
            }
        }
        return nil
    }

    /// The command that gives the directory to this process's user. Its trailing slash makes chown follow a symbolic
    /// link.
    private var chownCommand: String {
        "chown -R \(Shell.quote(Self.name(of: geteuid()))) \(Shell.quote(path + "/"))"
    }

    /// Whether a file that this process creates in the directory belongs to root. That is false where the file system
    /// may map owners, as NFS and shared folders do. The test file has no name, so it leaves no trace.
    private var createsFilesAsRoot: Bool {
        // O_TMPFILE, which Glibc does not export to Swift.
        let unnamed: Int32 = 0o20000000 | O_DIRECTORY
        let file = open(path, unnamed | O_WRONLY | O_CLOEXEC, 0o600)
        guard file >= 0 else { return errno == ENOSPC }
        defer { close(file) }
        var status = stat()
        return fstat(file, &status) == 0 && status.st_uid == 0
    }

    private static func entries(in path: String, limit: Int) -> [String] {
        guard let directory = opendir(path) else { return [] }
        defer { closedir(directory) }
        var paths: [String] = []
        while paths.count < limit, let entry = readdir(directory) {
            let start = UnsafeRawPointer(entry.pointer(to: \.d_name)!)
            let name = String(cString: start.assumingMemoryBound(to: CChar.self))
            if ![".", "..", "lost+found"].contains(name) { paths.append("\(path)/\(name)") }
        }
        return paths
    }

    private static func owner(of path: String) -> uid_t? {
        var status = stat()
        return stat(path, &status) == 0 ? status.st_uid : nil
    }

    private static func name(of user: uid_t) -> String {
        getpwuid(user).map { String(cString: $0.pointee.pw_name) } ?? "\(user)"
    }
}
