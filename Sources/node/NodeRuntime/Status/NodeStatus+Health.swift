// The node's status line, and what its watchdog looks at.

import ReplicatedLog

extension NodeStatus {
    /// The number of batches that the log writer of disk `index` has written, for the watchdog. Nil while it is idle,
    /// has failed or waits for the disk, since a restart would not make a slow disk faster.
    func logProgress(_ index: Int) -> UInt64? {
        guard let disk = read().disks.first(where: { $0.index == index }), !disk.isFailed else {
            return nil
        }
        let log = disk.log
        guard log.queuedBytes > 0, log.writeStartedAt == nil else { return nil }
        return log.batches
    }

    /// Returns a one-line summary of the node's state for `systemctl status`.
    func sentence() -> String {
        let snapshot = read()
        if let problem = snapshot.admissionProblem {
            return "waiting to join the cluster: \(problem)"
        }
        if let refusal = snapshot.refusal { return "refused by the controllers: \(refusal)" }
        guard snapshot.isAdmitted else {
            return "waiting to be admitted to a cluster: no controller has answered yet"
        }
        var parts = ["serving: \(Self.counted(snapshot.leaders, "leader"))"]
        parts.append(Self.counted(snapshot.followers, "follower"))
        if snapshot.isSpare, snapshot.replicas.isEmpty { parts = ["spare: holds no replica"] }
        if snapshot.owners > 0 { parts.append(Self.counted(snapshot.owners, "owner")) }
        if snapshot.learners > 0 { parts.append(Self.counted(snapshot.learners, "learner")) }
        if snapshot.leaderless > 0 { parts.append("\(snapshot.leaderless) without leader") }
        if snapshot.failed > 0 { parts.append("\(snapshot.failed) failed") }
        if snapshot.snapshotsInFlight > 0 {
            parts.append(Self.counted(snapshot.snapshotsInFlight, "snapshot") + " under way")
        }
        for disk in snapshot.disks {
            if disk.isFailed {
                parts.append("\(disk.path) FAILED")
            } else if disk.isFull {
                parts.append("\(disk.path) full")
            } else if disk.isSlow {
                parts.append("\(disk.path) slow")
            }
        }
        parts += snapshot.lostDisks.map { "\($0) FAILED" }
        if let problem = snapshot.renewalProblem {
            parts.append("its certificate cannot be renewed: \(problem)")
        }
        let data = snapshot.disks.reduce(0) { $0 + $1.dataBytes }
        // Directories that share a file system share what is free of it.
        var free: UInt64 = 0
        for (number, disk) in snapshot.disks.enumerated()
        where !snapshot.disks[..<number].contains(where: { $0.fileSystem == disk.fileSystem }) {
            free += disk.freeBytes
        }
        parts.append("\(Self.amount(data)) of data, \(Self.amount(free)) free")
        return parts.joined(separator: ", ")
    }

    static func counted(_ count: Int, _ noun: String) -> String {
        "\(count) \(noun)\(count == 1 ? "" : "s")"
    }

    /// Formats a size in whole GiB, or MiB below 1 GiB, rounded down so that the status line rarely changes.
    static func amount(_ bytes: UInt64) -> String {
        bytes >= 1 << 30 ? "\(bytes >> 30) GiB" : "\(bytes >> 20) MiB"
    }
}
