// Whether whoever takes the log takes more of it.

import Glibc
import KVBase

/// The log driver of a container may stand still, and so may a journal whose disk hangs. Whoever writes, be it an
/// event loop, must not: what finds no room is left out.
enum LogRoom {
    /// What a pipe or a socket with room takes at once. A file takes a line whole, among those of other threads.
    static func pieceBytes(of descriptor: Int32) -> Int {
        var status = stat()
        let isFile = fstat(descriptor, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
        return isFile ? .max : 4_096
    }

    static func isThere(at descriptor: Int32, within milliseconds: Int32 = 0) -> Bool {
        var state = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        return poll(&state, 1, milliseconds) != 0
    }

    /// A socket that never sends, connected to the one at `path`: it has room while the queue of that one does. Nil
    /// when there can be none.
    static func probe(of path: String) -> Int32? {
        var target = sockaddr_un()
        target.sun_family = sa_family_t(AF_UNIX)
        let name = Bytes(path.utf8)
        guard name.count < MemoryLayout.size(ofValue: target.sun_path) else { return nil }
        withUnsafeMutableBytes(of: &target.sun_path) { $0.copyBytes(from: name) }
        let probe = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard probe >= 0 else { return nil }
        let status = withUnsafePointer(to: &target) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(probe, $0, socklen_t(MemoryLayout<sockaddr_un>.size))
            }
        }
        guard status == 0 else {
            close(probe)
            return nil
        }
        return probe
    }
}
