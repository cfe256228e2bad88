// The `kvrouter` program: settings in, clients served until it is told to stop.

import Configuration
import Daemon
import EventLoop
import Glibc
import KVBase
import RouterCore
import SecurityCore
import SystemdSupport
import Trust

public enum RouterMain {
    /// The router's settings, in addition to those that every daemon has.
    static let settings: [Setting] =
        ownSettings + KeyringSettings.memberDeclarations + KeyringSettings.routerDeclarations
        + KeyringSettings.declarations(directory: "`security` in $STATE_DIRECTORY")

    private static let ownSettings: [Setting] = [
        Setting(
            "name", .string, default: "router-1",
            help: "The router's name in logs and in `kvctl status`."),
        Setting(
            "zone", .string, default: "",
            help:
                "The router's zone. Stale reads prefer nodes with the same `zone`."),
        Setting(
            "listen.resp", .address, default: "127.0.0.1:6379",
            help:
                "Address for clients (Redis protocol), unless systemd passes a socket. `:6379` is every"
                + " interface."),
        CommonSettings.announcement("resp", of: "listen.resp"),
        Setting(
            "controllers", .addressList, required: true, help: "Addresses of the controllers."),
        Setting(
            "request.deadline", .duration(.milliseconds(100)...(.seconds(600))), default: "5s",
            reloads: true, alias: "request.timeout",
            help: "Request timeout: how long a request is retried before its client gets an error."),
        Setting(
            "clients.max", .integer(1...1_000_000), default: "10000", reloads: true,
            help:
                "Maximum number of client connections. At the limit, a new connection replaces"
                + " a connection that has yet to authenticate or whose user has more than its share,"
                + " or is answered with an error and"
                + " closed."),
        Setting(
            "hashes.convert", .boolean, default: "false", reloads: true,
            help: "In database 0, convert a hash above 32 KiB to a table instead of storing it in"
                + " pages. Set it on all routers before finalizing format version 6: such a router"
                + " cannot use hashes that have pages."),
        Setting(
            "clients.login-timeout", .duration(.seconds(1)...(.seconds(3_600))), default: "10s",
            reloads: true,
            help: "How long a client may take to authenticate, where that is required."),
        Setting(
            "clients.input-max", .bytes((1 << 20)...(1 << 40)), default: "512MiB", reloads: true,
            help: "Limit on the incomplete commands and open transactions of all clients together."
                + " Above it, the user that holds most loses its largest client."),
        Setting(
            "auth.password", .string, secret: true, reloads: true,
            help: "Password of the user `default`; without it security.mode and the cluster's"
                + " users decide who has access. Clients that are connected stay connected when it"
                + " changes."),
        Setting(
            "clients.tls-only", .boolean, default: "false", reloads: true,
            help: "Accept clients over TLS only, even while the cluster also accepts plain text."),
        Setting(
            "proxy.from", .list, reloads: true,
            help:
                "Addresses or networks (10.0.0.0/24) of load balancers that send client"
                + " addresses with the PROXY protocol. They may terminate TLS for their clients."),
        Setting(
            "slow.request", .duration(.zero...(.seconds(3_600))), default: "500ms", reloads: true,
            help:
                "Log commands that take longer than this, with the time spent in each stage; 0 disables the log."
        ),
        Setting(
            "log.redact-keys", .boolean, default: "false",
            help:
                "Omit the keys of slow requests from SLOWLOG, `kvctl load slow` and the console. The log never has them."
        ),
        Setting(
            "stop.delay", .duration(.zero...(.seconds(30))), default: "2s", reloads: true,
            help:
                "How long a stopping router keeps serving while KV.READY fails, so that load"
                + " balancers can drain it. Applies only if KV.READY was called in the last 30 s."),
    ]

    /// Runs the daemon; never returns.
    public static func run() -> Never {
        let daemon = DaemonContext.start(
            name: "kvrouter", summary: "The request router of Rangekeeper.", settings: settings,
            checkFiles: checkFiles
        ) { (settings) throws(DatabaseError) in
            _ = try RouterOptions(settings, adminPort: nil)
            _ = try KeyringSettings(ofRouter: settings, listening: [])
            return []
        }
        let log = daemon.log.component("router")
        let status = RouterStatus()
        do throws(DatabaseError) {
            RouterMetrics.register(in: daemon.metrics, status)
            if daemon.settings.boolean("metrics.names") {
                RouterMetrics.registerUsage(daemon.metrics, status)
                QuotaMetrics.register(in: daemon.metrics, status)
            }
            daemon.addReadinessCheck("map") { status.current.problems.first }
            status.addPages(to: daemon)
            let inherited = InheritedSocket.all()
            let credentials = try Credentials(
                KeyringSettings(
                    ofRouter: daemon.settings, listening: inherited.compactMap(\.address)))
            daemon.setCredentials(credentials)
            let adminPort = try daemon.startAdmin()
            var options = try RouterOptions(daemon.settings, adminPort: adminPort)
            options.core.limitMemory(
                to: ProcessLimits.memoryBytes(), isShared: !ProcessLimits.hasMemoryLimit())
            options.inheritedSockets = inherited.map(\.descriptor)
            options.upstreamDurations = RouterMetrics.upstreamDurations(in: daemon.metrics)
            options.requestDurations = RouterMetrics.requestDurations(in: daemon.metrics)
            let routerOptions = options
            try daemon.serve { (loop) throws(DatabaseError) in
                let router = try RouterLoop(
                    loop: loop, options: routerOptions, credentials: credentials, status: status,
                    log: log)
                router.keyring.register(in: daemon.metrics)
                daemon.follow(router.keyring)
                for address in router.listeners.map(\.localAddress) {
                    log.info("accepting client connections", [LogField("address", address)])
                }
                return router
            }
        } catch {
            daemon.fail(error)
        }
        daemon.ready { status.current.sentence }
        daemon.runUntilStopped()
    }

    private static func checkFiles(_ settings: Settings) throws(DatabaseError) {
        try Credentials.check(KeyringSettings(ofRouter: settings, listening: []))
    }
}

extension KeyringSettings {
    /// Reads a router's certificate settings. `listening` has the addresses of the sockets from systemd, which its
    /// certificate must name; if it is empty, `listen.resp` applies.
    init(ofRouter settings: Settings, listening: [SocketAddress]) throws(DatabaseError) {
        let state = getenv("STATE_DIRECTORY").map { String(cString: $0) } ?? ""
        try self.init(
            settings, Identity(.router, settings.string("name")),
            data: state.split(separator: ":").prefix(1).map(String.init))
        controller = settings.optionalString("join.controller")
        readRouterSettings(settings)
        let own = try settings.address("listen.resp")
        addHosts(listening.first ?? own, try settings.address("announce.resp"))
        for address in listening.dropFirst() { addHosts(address, nil) }
        addHosts(try settings.address("listen.admin"), try settings.address("announce.admin"))
    }
}

extension RouterOptions {
    init(_ settings: Settings, adminPort: UInt16?) throws(DatabaseError) {
        core.name = settings.string("name")
        core.zone = settings.string("zone")
        guard let address = try settings.address("listen.resp") else {
            throw DatabaseError(
                .invalidRequest, "listen.resp is empty: set it to the host:port to listen on")
        }
        listen = address
        announced = try settings.address("announce.resp")
        controllers = try settings.addresses("controllers")
        core.redactsKeys = settings.boolean("log.redact-keys")
        core.isOpenToOtherHosts = settings.string("security.mode") == "open"
        exportsNames = settings.boolean("metrics.names")
        advertisedAdmin = try settings.adminAddress(port: adminPort)
        for text in settings.list("proxy.from") where HostNetwork(text) == nil {
            throw DatabaseError(
                .invalidRequest,
                "\(settings.origin("proxy.from")): proxy.from: \"\(text)\" is neither an address nor a "
                    + "network such as 10.0.0.0/24")
        }
        follow(settings)
    }

    /// Applies the settings that can be reloaded.
    mutating func follow(_ settings: Settings) {
        core.clientsMax = settings.integer("clients.max")
        core.convertsLargeHashes = settings.boolean("hashes.convert")
        core.loginTimeout = settings.duration("clients.login-timeout")
        core.inputBytesMax = settings.integer("clients.input-max")
        core.password = settings.optionalString("auth.password").map { Bytes($0.utf8) }
        core.takesOnlyTLS = settings.boolean("clients.tls-only")
        proxies = settings.list("proxy.from").compactMap(HostNetwork.init)
        core.tuning.requestDeadline = settings.duration("request.deadline")
        core.slowRequest = settings.duration("slow.request")
        stopDelay = settings.duration("stop.delay")
    }
}
