import EventLoop
import KVBase
import Metrics
import RouterCore

/// What a router is started with.
struct RouterOptions: Sendable {
    var core = RouterSettings()
    var listen: SocketAddress
    /// The address that is advertised instead of `listen`.
    var announced: SocketAddress?
    /// Listening sockets from systemd, used instead of `listen`. The first is advertised.
    var inheritedSockets: [Int32] = []
    var controllers: [SocketAddress]
    /// The advertised address of the admin server; empty without one.
    var advertisedAdmin: String
    /// The networks of trusted proxies, which may send a PROXY header.
    var proxies: [HostNetwork] = []
    /// The latency histograms of nodes' responses, for get, put, delete and list.
    var upstreamDurations: [DurationHistogram] = []
    /// The latency histograms of commands, by operation class.
    var requestDurations: [DurationHistogram] = []
    /// How long the router continues to serve after a stop signal, so that load balancers can notice.
    var stopDelay = Nanoseconds.zero
    /// Whether metrics may have table and user names as labels: the setting `metrics.names`.
    var exportsNames = true
}
