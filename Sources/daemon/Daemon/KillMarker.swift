import Glibc

/// Detects out-of-memory kills. A killed process can record nothing, so a running one keeps a file
/// with the kernel's counts of such kills, and deletes it when it stops. If the next one finds the
/// file and a higher count, that kill ended its predecessor. The file is not synced, because it
/// need not survive a crash of the machine.
struct KillMarker: Sendable {
    /// The age in seconds beyond which the marker file is ignored. The kill counts cover other processes too, so a rise
    /// since an older file proves nothing.
    private static let ageMax = 120
    /// The seconds between updates of the file's modification time by a running process.
    private static let touchInterval = 20

    private let path: String
    /// The paths of the kernel's files with a line `oom_kill COUNT`. The files that cover the fewest other processes
    /// come first.
    private let counters: [String]
    /// The kernel's out-of-memory kill counts as last written to the marker file, or nil before the first write.
    private var recorded: [String: UInt64]?

    init(path: String, counters: [String]) {
        self.path = path
        self.counters = counters
    }

    /// Whether the previous process was killed for lack of memory. Call it before the first
    /// `update`.
    func showsKill() -> Bool {
        guard age <= Self.ageMax else { return false }
        let before = ProcessFiles.counters(path)
        for (name, count) in counts() {
            if let earlier = before[name] { return count > earlier }
        }
        return false
    }

    /// Writes the kernel's current out-of-memory kill counts to the marker file. Call it regularly, so that a kill of
    /// another process is not later mistaken for a kill of this process.
    mutating func update() {
        if age >= Self.touchInterval { utimes(path, nil) }
        let counts = counts()
        let current = Dictionary(counts.map { ($0.name, $0.count) }) { first, _ in first }
        // A counter cannot be read while the process has no descriptor left.
        guard current != recorded, current.count >= recorded?.count ?? 1 else { return }
        let descriptor = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0o600)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        let text = counts.map { "\($0.name) \($0.count)\n" }.joined()
        if write(descriptor, text, text.utf8.count) == text.utf8.count { recorded = current }
    }

    func remove() { unlink(path) }

    /// The seconds since the marker file was last modified, or 0 if it does not exist.
    private var age: Int {
        var status = stat()
        return stat(path, &status) == 0 ? time(nil) - status.st_mtim.tv_sec : 0
    }

    /// Reads the out-of-memory kill count of each file in `counters`. A restart usually gets a new control group with
    /// the same path and a count of 0, so names include the group's inode. The count of an enclosing group, or of the
    /// machine, is then compared instead.
    private func counts() -> [(name: String, count: UInt64)] {
        counters.compactMap { file in
            var status = stat()
            let directory = String(file[..<(file.lastIndex(of: "/") ?? file.endIndex)])
            guard let count = ProcessFiles.counters(file)["oom_kill"], stat(directory, &status) == 0
            else { return nil }
            return ("\(file) \(status.st_ino)", count)
        }
    }
}
