import KVBase

/// The telemetry of a node or router for one interval. Counts cover the interval; the rest is as of
/// its end.
public struct TelemetryReport: Hashable, Sendable {
    public static let interval = Nanoseconds.seconds(2)
    /// The time in flight after which a client's read or write counts in `overdueRequests`.
    public static let overdueAfter = Nanoseconds.seconds(1)
    /// The most followers and file systems in a report. Longer lists are truncated on the wire.
    public static let followersMax = 32
    public static let fileSystemsMax = 256

    /// The daemon's uptime at the end of the report's interval.
    public var uptime: Nanoseconds
    public var duration: Nanoseconds
    public var traffic = Traffic()
    /// The CPU time that all threads of the process used during the interval.
    public var cpuTime = Nanoseconds.zero
    public var residentBytes: UInt64?
    public var memory: MemoryState?
    public var descriptors: ResourceUsage?
    public var certificate: CertificateValidity?
    /// Set in the last report before a clean shutdown.
    public var isStopping = false

    // MARK: Routers

    public var overdueRequests: UInt64 = 0
    public var connections: ResourceUsage?
    /// Whether the setting `metrics.names` is off.
    public var hidesNames = false

    // MARK: Nodes

    /// The file system of each working data directory.
    public var fileSystems: [FileSystemUsage] = []
    /// The bytes copied for repairs and shard moves.
    public var copiedBytes: UInt64 = 0
    /// The bytes that the process read from and wrote to storage devices during the interval, excluding reads from the
    /// page cache. Nil if the daemon does not report them.
    public var diskTraffic: DiskTraffic?
    /// Nodes that are behind in groups that this node leads, worst first.
    public var followers: [FollowerLag] = []
    /// The scripts and commands that were recently aborted for exceeding a limit. Each count runs from the first abort
    /// (see `AbortedCommand.age`), not from the start of this report's interval.
    public var abortedCommands: [AbortedCommand] = []

    public init(uptime: Nanoseconds = .zero, duration: Nanoseconds = interval) {
        self.uptime = uptime
        self.duration = duration
    }
}

public struct ResourceUsage: Hashable, Sendable {
    public var used: UInt64
    public var limit: UInt64

    public init(used: UInt64, limit: UInt64) {
        self.used = used
        self.limit = limit
    }
}

public struct MemoryState: Hashable, Sendable {
    /// The unreclaimable memory and the memory limit, in bytes, of whichever is fullest: one of the control groups that
    /// contain the process, or the machine.
    public var usage: ResourceUsage
    /// Whether the kernel killed the previous process of this daemon for lack of memory.
    public var followsKill: Bool

    public init(usage: ResourceUsage, followsKill: Bool) {
        self.usage = usage
        self.followsKill = followsKill
    }
}

public struct DiskTraffic: Hashable, Sendable {
    public var readBytes: UInt64
    public var writtenBytes: UInt64

    public init(readBytes: UInt64, writtenBytes: UInt64) {
        self.readBytes = readBytes
        self.writtenBytes = writtenBytes
    }
}

/// The expiry of whichever of a daemon's certificates expires first.
public struct CertificateValidity: Hashable, Sendable {
    /// Which certificate it is: "daemon" for the daemon's own, or "ca" for one of its issuers.
    public var use: String
    public var expires: Timestamp
    /// Whether the cluster issues and renews it, as opposed to the operator's own CA.
    public var isManaged: Bool

    public init(use: String, expires: Timestamp, isManaged: Bool) {
        self.use = use
        self.expires = expires
        self.isManaged = isManaged
    }
}

public struct FollowerLag: Hashable, Sendable {
    public var node: String
    /// The number of committed log entries that the node's slowest replica lacks.
    public var entries: UInt64

    public init(node: String, entries: UInt64) {
        self.node = node
        self.entries = entries
    }
}
