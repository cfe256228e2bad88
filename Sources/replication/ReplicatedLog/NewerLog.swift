// Looking at a log before anything opens it.

import Glibc
import KVBase

extension ReplicatedLog {
    /// Throws `.newer` when a later version wrote in the log in the directory `path`. Changes nothing, and leaves
    /// damage and what cannot be read to `open`. Reads one sector of each segment: a slow disk gets no time for more
    /// before the service manager hears of progress.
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
