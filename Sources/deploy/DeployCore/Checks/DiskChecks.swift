// Whether the data directories are on suitable file systems.

import KVBase

public enum SyncProbe: Hashable, Sendable {
    /// The mean time of a synchronous 4 KiB append.
    case latency(Nanoseconds)
    case timedOut
    case failed(String)
}

/// Checks that a host's data directories are on suitable file systems. Most problems are failures only for an empty
/// directory, and warnings for a directory that already has data, so that hosts can still be added when the disks are
/// full.
struct DiskChecks {
    private static let freeBytesMin: UInt64 = 1 << 30
    private static let syncLatencyMax = Nanoseconds.milliseconds(10)
    private static let volatile = ["tmpfs", "ramfs"]
    private static let remote = ["nfs", "nfs4", "cifs", "smb3", "9p", "ceph"]

    private let host: HostFacts
    private var findings: [CheckFinding] = []

    private init(_ host: HostFacts) { self.host = host }

    static func findings(_ topology: Topology, _ seen: CheckObservations) -> [CheckFinding] {
        topology.hosts.flatMap { host -> [CheckFinding] in
            guard let facts = seen.facts[host.name] else { return [] }
            var checks = DiskChecks(facts)
            for daemon in host.daemons {
                for path in daemon.disks {
                    checks.checkData(path, of: daemon, sync: seen.syncs[host.name]?[path])
                }
            }
            checks.checkSharing(host.nodes.flatMap(\.disks))
            if let path = topology.backup?.directory { checks.checkBackup(path) }
            return checks.findings
        }
    }

    private mutating func add(
        _ severity: CheckFinding.Severity, _ code: CheckFinding.Code, _ message: String,
        remedy: String
    ) {
        findings.append(CheckFinding(severity, code, host: host.name, message, remedy: remedy))
    }

    /// Returns the directory's facts. If data cannot be stored there as intended, it adds a finding and returns nil.
    private mutating func usableDirectory(_ path: String) -> DirectoryFacts? {
        guard let directory = host.directories[path] else { return nil }
        let missing = host.missingMounts.first {
            (path + "/").hasPrefix($0 + "/") && $0.count > directory.mountPoint.count
        }
        if let missing {
            add(
                directory.severity, .notMounted,
                "\(path) is under \(missing), which is in /etc/fstab but not mounted",
                remedy: "run `mount \(Shell.quote(missing))`")
        } else if directory.isObstructed {
            add(
                .failure, .notWritable, "\(path) or one of its parents is not a directory",
                remedy: "move that file away, or choose another directory")
        } else if directory.isReadOnly {
            add(
                directory.severity, .notWritable, "\(path) is on a read-only file system",
                remedy:
                    "look for disk errors in `dmesg`, and remount \(directory.mountPoint) read-write"
            )
        } else {
            return directory
        }
        return nil
    }

    private mutating func checkData(_ path: String, of daemon: Topology.Daemon, sync: SyncProbe?) {
        guard let directory = usableDirectory(path) else { return }
        let type = directory.fileSystem
        if Self.volatile.contains(type) || Self.remote.contains(type) || type.hasPrefix("fuse") {
            let risk = Self.volatile.contains(type) ? "loses all data at a reboot" : "is untested"
            add(
                .warning, .fileSystem, "\(path) is on \(type), which \(risk)",
                remedy: "use a local disk with a file system such as ext4")
        } else if directory.mountPoint == "/", directory.isEmpty, path != daemon.stateDirectory {
            add(
                .warning, .rootDisk, "\(path) is on the root file system",
                remedy: "if it is meant to have its own disk, mount that first")
        }
        let isFull = directory.freeBytes < Self.freeBytesMin
        if isFull || directory.freeBytes < directory.totalBytes / 10 {
            add(
                isFull ? directory.severity : .warning, .freeSpace,
                "\(path) has \(directory.freeBytes >> 20) of \(directory.totalBytes >> 20) MiB free",
                remedy: "free up or add space on \(directory.mountPoint): at least 1 GiB and 10 %")
        }
        let faster = "use an SSD that nothing else keeps busy: every write waits for an fsync"
        switch sync {
        case .latency(let time) where time > Self.syncLatencyMax:
            add(
                .warning, .slowSync, "an fsync in \(path) takes \(time.millisecondsRoundedUp) ms",
                remedy: faster)
        case .timedOut:
            add(.warning, .slowSync, "the fsync test in \(path) timed out", remedy: faster)
        case .failed(let cause) where !isFull:
            add(
                directory.severity, .notWritable, "cannot write to \(path): \(cause)",
                remedy: "look for disk errors in `dmesg`, and check the mount's permissions")
        default: break
        }
    }

    private mutating func checkSharing(_ paths: [String]) {
        var pathsByDevice: [String: String] = [:]
        for path in paths {
            guard let device = host.directories[path]?.device,
                let other = pathsByDevice.updateValue(path, forKey: device)
            else { continue }
            add(
                .warning, .sharedDisk, "\(other) and \(path) are on the same file system",
                remedy: "list one directory per disk")
        }
    }

    private mutating func checkBackup(_ path: String) {
        guard usableDirectory(path)?.mountPoint == "/" else { return }
        add(
            .warning, .localBackup,
            "the backup directory \(path) is on the host's root file system",
            remedy: "mount the same shared storage there on all hosts, or back up to S3")
    }
}

extension DirectoryFacts {
    fileprivate var severity: CheckFinding.Severity { isEmpty ? .failure : .warning }
}
