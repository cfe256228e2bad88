// Implements the protocol of sd_notify(3) without libsystemd, which reads the socket's address from the environment at
// each call. The address can thus be removed from the environment, so that child processes cannot send notifications in
// this service's name.

import Glibc
import KVBase

/// The socket for notifying the service manager. It is thread-safe, and never closed.
struct NotifySocket: Sendable {
    private let descriptor: Int32
    private let address: Bytes

    /// Creates a socket that sends to `path`, which is an absolute file path, or an abstract socket name that begins
    /// with `@`. Returns nil if `path` is neither or is too long, or if the socket cannot be opened.
    init?(path: String) {
        var name = Bytes(path.utf8)
        guard name.count > 1, name.count < MemoryLayout.size(ofValue: sockaddr_un().sun_path)
        else { return nil }
        if name[0] == UInt8(ascii: "@") {
            name[0] = 0
        } else if name[0] == UInt8(ascii: "/") {
            name.append(0)
        } else {
            return nil
        }
        descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return nil }
        address = name
    }

    /// Sends one notification. Blocks while the service manager's queue is full, for example while systemd re-executes
    /// itself. Errors are ignored, so the message is then lost.
    func send(_ message: String) {
        var target = sockaddr_un()
        target.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &target.sun_path) { $0.copyBytes(from: address) }
        let offset = MemoryLayout<sockaddr_un>.offset(of: \.sun_path)!
        let length = socklen_t(offset + address.count)
        let bytes = Bytes(message.utf8)
        withUnsafePointer(to: &target) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { target in
                while sendto(
                    descriptor, bytes, bytes.count, Int32(MSG_NOSIGNAL), target, length)
                    < 0
                {
                    guard errno == EINTR else { return }
                }
            }
        }
    }
}
