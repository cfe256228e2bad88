// How one router is started.

import EventLoop
import KVBase
import Metrics
import RouterCore

/// What a router is started with.
struct RouterOptions: Sendable {
    var core = RouterSettings()
    var listen: SocketAddress
    /// What others are told instead.
    var announced: SocketAddress?
    /// Listening sockets from systemd, used instead of `listen`. The first is advertised.
    var inheritedSockets: [Int32] = []
    var controllers: [SocketAddress]
    /// Where its admin server is; empty without one.
    var advertisedAdmin: String
    /// They say for whom they speak.
    var proxies: [HostNetwork] = []
    /// By get, put, delete, list.
    var upstreamDurations: [DurationHistogram] = []
    /// By operation class.
    var requestDurations: [DurationHistogram] = []
    /// How long it serves on when it is told to stop, for load balancers to notice.
    var stopDelay = Nanoseconds.zero
    /// The setting `metrics.names`.
    var exportsNames = true
}
