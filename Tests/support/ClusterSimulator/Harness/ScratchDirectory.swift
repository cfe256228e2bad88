// Where simulated daemons keep their few real files.

import FoundationEssentials
import Glibc

/// A new directory, in memory if possible. Its path has the same length in every run, because
/// daemons send it in messages whose size affects the simulated network.
public struct ScratchDirectory {
    public let path: String

    public init() {
        for parent in ["/dev/shm", "/var/tmp"] {
            var template = Array("\(parent)/kvsim-XXXXXX".utf8CString)
            guard mkdtemp(&template) != nil else { continue }
            path = String(decoding: template.dropLast().map(UInt8.init), as: UTF8.self)
            return
        }
        fatalError("cannot create a directory in /dev/shm or /var/tmp: errno \(errno)")
    }

    /// Creates it if necessary.
    public func subdirectory(_ name: String) -> String {
        mkdir("\(path)/\(name)", 0o700)
        return "\(path)/\(name)"
    }

    func remove() { try? FileManager.default.removeItem(atPath: path) }
}
