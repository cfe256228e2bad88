// What was observed on one host. Checks and plans are functions of these values.

import KVBase

public struct HostFacts: Hashable, Sendable {
    /// The host's name in the topology.
    public var name: String
    public var system = SystemFacts()
    /// Versions of the fully installed packages among `HostQuery.packages`.
    public var packages: [String: String] = [:]
    /// The systemd units by full name, such as `kvnode@db1.service`. Units that systemd does not know are absent.
    public var units: [String: UnitFacts] = [:]
    /// The facts of files by path, for `HostQuery.files`, `/etc/rangekeeper/*.ini`, the drop-ins and credentials of the
    /// daemons' units, and every file that a deployment wrote. Missing files are absent.
    public var files: [String: FileFacts] = [:]
    /// The facts of each of `HostQuery.directories`, by path.
    public var directories: [String: DirectoryFacts] = [:]
    /// The key-value state that earlier deployments stored on the host, such as the inventory and restart markers.
    public var state: [String: String] = [:]
    public var listeners: [ListenerFacts] = []
    /// Mount points in `/etc/fstab` on which nothing is mounted.
    public var missingMounts: [String] = []

    public init(name: String) { self.name = name }
}

/// An action that a unit still needs. It is recorded before the unit's files change, so that an interrupted run does
/// not forget to apply them.
public enum PendingAction: String, CaseIterable, Sendable {
    case reload, restart

    public func stateKey(_ unit: String) -> String { "\(rawValue).\(unit)" }
}

/// The files, directories, systemd units and packages to inspect on a host, in addition to the `HostFacts` that are
/// always gathered.
public struct HostQuery: Hashable, Sendable {
    public var files: [String]
    public var directories: [String]
    public var units: [String]
    public var packages: [String]

    public init(
        files: [String] = [], directories: [String] = [], units: [String] = [],
        packages: [String] = []
    ) {
        self.files = files
        self.directories = directories
        self.units =
            units + [
                "rangekeeper.target", "kvcontrollerd.service", "kvrouter.service",
                "kvrouter.socket", "rangekeeper-prometheus.service", "rangekeeper-haproxy.service",
            ]
        self.packages =
            packages + [
                "rangekeeper-common", "kvcontrollerd", "kvnode", "kvrouter", "kvctl", "prometheus",
                "haproxy",
            ]
    }

    /// Creates a query for the files, directories, units and packages that `topology` requires of `host`.
    public init(_ topology: Topology, _ host: Topology.Host) {
        let desired = topology.desired(host)
        let directories = desired.directories + host.daemons.flatMap(\.disks)
        self.init(
            files: desired.files.map(\.path), directories: Set(directories).sorted(),
            units: desired.units, packages: desired.systemPackages)
    }
}

public enum HostPaths {
    /// The directory of the deployment's state, readable only by root. `files/` has the digests of written files, and
    /// `state/` the stored values.
    public static let deployment = "/var/lib/rangekeeper-deploy"
    public static let credentials = "/etc/credstore"

    public static func credential(_ name: String) -> String { "\(credentials)/\(name)" }
}

public struct SystemFacts: Hashable, Sendable {
    /// An ID of the running system, to detect two hosts in the topology that are the same machine. Unlike the machine
    /// ID, it differs between clones of an image, and changes with each boot.
    public var instance = ""
    /// The `ID` of os-release(5), such as `debian`. `release` is its `VERSION_ID`.
    public var distribution = ""
    public var release = ""
    /// The CPU architecture as dpkg names it, or an empty string without dpkg.
    public var architecture = ""
    /// The version of systemd, or nil if it is not the running init system.
    public var systemdVersion: Int?
    public var isContainer = false

    public init() {}

    /// The distribution and its release, such as `debian-13`, which is also the name of its package subdirectory.
    public var platform: String { "\(distribution)-\(release)" }
}

public struct UnitFacts: Hashable, Sendable {
    /// systemd's `ActiveState`: `active`, `activating`, `inactive`, `failed` and others.
    public var activeState: String
    public var isEnabled: Bool
    /// systemd's `InvocationID`, which changes with each start of the unit.
    public var invocationID = ""
    /// Automatic restarts since the last manual start.
    public var restarts = 0
    /// Whether the executable was replaced on disk after the process started.
    public var runsReplacedBinary = false
    public var needsDaemonReload = false

    public init(activeState: String = "active", isEnabled: Bool = true) {
        self.activeState = activeState
        self.isEnabled = isEnabled
    }

    public var isActive: Bool { activeState == "active" || activeState == "reloading" }
}

public struct FileFacts: Hashable, Sendable {
    public enum Origin: String, Hashable, Sendable {
        /// A deployment wrote exactly this content.
        case deployed
        /// A deployment wrote the file, and it has changed since.
        case edited
        /// An unmodified configuration file of a package.
        case packaged
        /// The file was neither written by a deployment nor is it a package's unmodified configuration file.
        case unmanaged
    }

    public static let textBytesMax = 256 << 10

    /// The file's content, or nil for credentials and for files larger than `textBytesMax`.
    public var text: String?
    public var origin: Origin
    /// The SHA-256 of the file's content, in lowercase hexadecimal.
    public var digest: String
    public var mode: Int
    /// The owner as `user:group`.
    public var owner: String

    public init(
        text: String?, origin: Origin = .deployed, digest: String = "", mode: Int = 0o644,
        owner: String = "root:root"
    ) {
        self.text = text
        self.origin = origin
        self.digest = digest
        self.mode = mode
        self.owner = owner
    }
}

/// Facts about a directory. If it is missing, the file system is that of its nearest ancestor.
public struct DirectoryFacts: Hashable, Sendable {
    public var exists: Bool
    /// Whether the directory is empty, is missing, or holds only `lost+found`.
    public var isEmpty: Bool
    /// The owner as `user:group`, or an empty string if the directory is missing.
    public var owner: String
    /// Whether the path or one of its ancestors exists but is not a directory.
    public var isObstructed = false
    public var mountPoint = "/"
    /// The device ID, which is equal for directories on the same file system.
    public var device = ""
    public var fileSystem = "ext4"
    public var isReadOnly = false
    public var freeBytes: UInt64 = 0
    public var totalBytes: UInt64 = 0

    public init(exists: Bool = false, isEmpty: Bool = true, owner: String = "") {
        self.exists = exists
        self.isEmpty = isEmpty
        self.owner = owner
    }
}

/// A listening TCP socket.
public struct ListenerFacts: Hashable, Sendable {
    public var address: SocketAddress
    /// The name of a process that holds the socket, or empty if unknown.
    public var process: String
    /// The systemd service or socket unit that holds the socket, or empty if there is none.
    public var unit: String

    public init(address: SocketAddress, process: String, unit: String) {
        self.address = address
        self.process = process
        self.unit = unit
    }
}
