import Glibc

/// Detects out-of-memory kills. A killed process can record nothing, so a running one keeps a file
/// with the kernel's counts of such kills, and deletes it when it stops. If the next one finds the
/// file and a higher count, that kill ended its predecessor. The file is not synced, because it
/// need not survive a crash of the machine.
struct KillMarker: Sendable {
    /// The marker's maximum age in seconds. The counts cover other processes too, so an older one
    /// proves nothing.
    private static let ageMax = 120
    /// The seconds between updates of the file's modification time by a running process.
    private static let touchInterval = 20

    private let path: String
    /// Files with a line `oom_kill COUNT`. Those that cover the fewest other processes come first.
    private let counters: [String]
    /// The counts as they were last written to the file.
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

    /// Records the current kill counts. Call it regularly, so that kills of other processes are not
    /// mistaken for this one's.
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

    /// Seconds since the file was last modified; 0 without one.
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
