// How one router is started.

import EventLoop
import KVBase
import Metrics
import RouterCore

/// What a router is started with.
struct RouterOptions: Sendable {
    var name: String
    /// Reads that any replica may answer go to those of this zone first.
    var zone = ""
    var listen: SocketAddress
    /// What others are told instead.
    var announced: SocketAddress?
    /// Listening sockets from systemd, used instead of `listen`. The first is advertised.
    var inheritedSockets: [Int32] = []
    var controllers: [SocketAddress]
    /// Where its admin server is; empty without one.
    var advertisedAdmin: String
    var clientsMax: Int
    var loginTimeout = Nanoseconds.seconds(10)
    /// Limit on the unfinished commands of all clients together.
    var inputBytesMax = 512 << 20
    /// Slow requests are recorded without their keys.
    var redactsKeys = false
    var password: Bytes?
    /// The same as the first release read it, with quotes or a remark: clients may still say that. Nil when
    /// that is no other.
    var formerPassword: Bytes?
    var ownPasswords: [Bytes] { [password, formerPassword].compactMap { $0 } }
    /// Clients have to come over TLS, but for those of `proxies`.
    var takesOnlyTLS = false
    /// They say for whom they speak.
    var proxies: [HostNetwork] = []
    var tuning = RouterTuning()
    /// By get, put, delete, list.
    var upstreamDurations: [DurationHistogram] = []
    /// By operation class.
    var requestDurations: [DurationHistogram] = []
    /// A command that takes longer is told in the log; zero tells none.
    var slowRequest = Nanoseconds.zero
    /// How long it serves on when it is told to stop, for load balancers to notice.
    var stopDelay = Nanoseconds.zero
}
