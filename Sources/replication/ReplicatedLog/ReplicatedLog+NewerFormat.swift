import KVBase

extension ReplicatedLog {
    /// Throws `.newer` if a later release wrote the log in `path`. It changes nothing, and leaves
    /// damage to `open`. It reads only one sector per segment, because the service manager gets no
    /// progress reports yet.
    public static func refuseNewer(in path: String) throws(DatabaseError) {
        let directory = SegmentDirectory(path: path, operations: .system)
        guard let numbers = try? directory.numbers() else { return }
        for number in numbers {
            do throws(DatabaseError) {
                _ = try directory.header(of: number)
            } catch {
                if error.fault == .newer { throw error }
            }
        }
    }
}
