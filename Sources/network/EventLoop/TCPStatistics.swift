import Glibc
import KVBase

/// The kernel's counters for one TCP connection, from `TCP_INFO`. They count segments, and wrap
/// around.
public struct TCPStatistics: Sendable {
    /// The number of data segments sent, including retransmissions.
    public let sent: UInt32
    public let retransmitted: UInt32
    /// Segments that the peer received twice (DSACK).
    public let duplicates: UInt32
    /// Whether a TCP retransmission or probe is still unacknowledged.
    public let isRetrying: Bool
    public let sinceAcknowledgment: Nanoseconds
    /// The peer's receive window in bytes.
    public let peerWindow: UInt32

    /// Byte offsets in `struct tcp_info` of linux/tcp.h, which only ever grows. glibc declares just its beginning.
    private enum Offset {
        static let retransmits = 2
        static let probes = 3
        static let lastAckRecv = 56
        static let totalRetrans = 100
        static let dataSegsOut = 156
        static let dsackDups = 216
        static let sndWnd = 228
        static let end = 232
    }

    /// Reads the counters of a socket. Fails before Linux 5.4, which added the last of these
    /// fields.
    init?(descriptor: Int32) {
        var info = Bytes(repeating: 0, count: Offset.end)
        var length = socklen_t(info.count)
        guard getsockopt(descriptor, SOL_TCP, TCP_INFO, &info, &length) == 0,
            length == Offset.end
        else { return nil }
        func field(_ offset: Int) -> UInt32 {
            info.withUnsafeBytes { $0.loadUnaligned(fromByteOffset: offset, as: UInt32.self) }
        }
        sent = field(Offset.dataSegsOut)
        retransmitted = field(Offset.totalRetrans)
        duplicates = field(Offset.dsackDups)
        // What cannot even leave this machine is retried as a probe.
        isRetrying = info[Offset.retransmits] > 0 || info[Offset.probes] > 0
        sinceAcknowledgment = .milliseconds(UInt64(field(Offset.lastAckRecv)))
        peerWindow = field(Offset.sndWnd)
    }
}
