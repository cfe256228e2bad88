import FoundationEssentials
import Glibc

/// Operates on files of the machine on which kvctl runs.
enum LocalFiles {
    /// Creates a directory and its parents, unless it exists.
    static func createDirectory(
        _ path: String, attributes: [FileAttributeKey: Any]? = nil
    ) throws(Failure) {
        do {
            try FileManager.default.createDirectory(
                atPath: path, withIntermediateDirectories: true, attributes: attributes)
        } catch {
            throw Failure(.failure, "cannot create \(path): \(error)")
        }
    }

    /// Returns the absolute path without symbolic links, or nil with `errno` set.
    static func realPath(_ path: String) -> String? {
        guard let resolved = realpath(path, nil) else { return nil }
        defer { free(resolved) }
        return String(cString: resolved)
    }

    /// Returns the last `bytesMax` bytes of a file as text, or nil if it cannot be read.
    static func tail(of path: String, bytesMax: Int) -> String? {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return nil }
        defer { close(file) }
        let start = max(0, lseek(file, 0, SEEK_END) - off_t(bytesMax))
        var bytes = [UInt8](repeating: 0, count: bytesMax)
        let count = pread(file, &bytes, bytes.count, start)
        return count < 0 ? nil : String(decoding: bytes[..<count], as: UTF8.self)
    }
}
