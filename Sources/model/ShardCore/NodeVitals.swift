import KVBase

/// How much CPU time a node used since its previous load report, and how much it was denied.
public struct NodeVitals: Hashable, Sendable, ByteCodable {
    private static let windowMax = Nanoseconds.seconds(3_600)

    /// The time that the figures cover, normally one second.
    public var window: Nanoseconds
    /// CPU time of request handling, in thousandths of one core.
    public var cpu: UInt32
    /// Thousandths of the window in which the process was due to run but did not: it was stopped, throttled
    /// by a CPU quota, or its machine was paused.
    public var stalled: UInt32
    /// The CPU time that the node may use for requests, in thousandths of one core. It is less than a core only under a
    /// cgroup CPU quota. This field and `quotaUse` are sent with `LoadTimings`.
    public var cpuLimit: UInt32 = 1_000
    /// CPU time of the whole process, in thousandths of its quota. Zero without a quota.
    public var quotaUse: UInt32 = 0
    /// Thousandths of the window in which request handling was ready to run but had no processor. This field and
    /// `throttled` end the heartbeat, and are zero for release 0.5, which does not send them.
    public var waiting: UInt32 = 0
    /// Thousandths of the window that fell into periods in which a CPU quota ran out. Other processes that share the
    /// quota may have used it up.
    public var throttled: UInt32 = 0

    /// The node's CPU use, in thousandths of what it may use: one core for requests, or its quota.
    public var utilization: UInt32 { max(cpu, quotaUse) }

    /// The CPU that the node asked for, in thousandths of what it can get. Unlike `utilization`, it is also high under
    /// a limit that the node shares or cannot see, where the node receives little.
    public var demand: UInt32 { max(utilization, min(1_000, cpu + waiting), throttled) }

    /// Whether a CPU quota ran out in most of its periods.
    public var isQuotaExhausted: Bool { throttled > 500 }

    public init(window: Nanoseconds = .seconds(1), cpu: UInt32 = 0, stalled: UInt32 = 0) {
        self.window = window
        self.cpu = cpu
        self.stalled = stalled
    }

    public func encode(into writer: inout ByteWriter) {
        writer.write(window.count)
        writer.write(UInt16(clamping: cpu))
        writer.write(UInt16(clamping: stalled))
    }

    public init(from reader: inout ByteReader) throws(DatabaseError) {
        window = Nanoseconds(try reader.readAmount(Self.windowMax.count))
        cpu = UInt32(try reader.readUInt16())
        stalled = UInt32(min(try reader.readUInt16(), 1_000))
    }
}
