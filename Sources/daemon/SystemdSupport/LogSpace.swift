import Glibc
import KVBase

/// Tests whether a log destination can take a message without blocking. A container's log driver
/// may stall, and so may a journal whose disk hangs. Writers, which include event loops, must not
/// block, so messages that do not fit are dropped.
enum LogSpace {
    /// The most bytes to pass to one `write`: 4 KiB, which a writable pipe or socket accepts without blocking, or no
    /// limit for a regular file.
    static func pieceBytes(of descriptor: Int32) -> Int {
        var status = stat()
        let isFile = fstat(descriptor, &status) == 0 && status.st_mode & S_IFMT == S_IFREG
        return isFile ? .max : 4_096
    }

    static func isThere(at descriptor: Int32, within milliseconds: Int32 = 0) -> Bool {
        var state = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        return poll(&state, 1, milliseconds) > 0
    }

    /// Returns a socket connected to the Unix datagram socket `path`, or nil on failure. Nothing is sent on it: polling
    /// it for writability shows whether the receiver's queue has space.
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
