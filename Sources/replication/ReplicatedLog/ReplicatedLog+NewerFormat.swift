import KVBase

extension ReplicatedLog {
    /// Throws `.newer` if a later release wrote the log in `path`. It changes nothing, and ignores damage, which `open`
    /// reports. It reads only each segment's header, because it runs before the service manager gets progress reports.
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
