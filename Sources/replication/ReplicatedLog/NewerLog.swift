// Detects a log from a later release before anything opens it.

import Glibc
import KVBase

extension ReplicatedLog {
    /// Throws `.newer` if a later release wrote the log in `path`. It changes nothing, and leaves
    /// damage to `open`. It reads only one sector per segment, because the service manager gets no
    /// progress reports yet.
    public static func refuseNewer(in path: String) throws(DatabaseError) {
        let directory = SegmentDirectory(path: path, operations: .system)
        guard let numbers = try? directory.numbers() else { return }
        for number in numbers { try refuseNewer(directory.path(of: number)) }
    }

    private static func refuseNewer(_ segment: String) throws(DatabaseError) {
        let file = Glibc.open(segment, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { return }
        defer { Glibc.close(file) }
        var sector = Bytes(repeating: 0, count: LogFormat.alignment)
        let count = sector.withUnsafeMutableBytes { pread(file, $0.baseAddress, $0.count, 0) }
        guard count == LogFormat.alignment else { return }
        do throws(DatabaseError) {
            _ = try sector.withRawBytes { (bytes) throws(DatabaseError) in
                try SegmentHeader(bytes, path: segment)
            }
        } catch {
            guard error.fault == .newer else { return }
            throw error
        }
    }
}
