// An HAProxy instance in front of the routers. docs/reference/network.md explains the health check.
import KVBase

/// Generates the files of the cluster's HAProxy. It has its own unit and configuration, so another HAProxy on the host
/// is not affected.
struct HAProxyFiles {
    let topology: Topology
    let host: Topology.Host
    let haproxy: Topology.HAProxy

    private static let path = "/etc/rangekeeper/haproxy.cfg"
    static let adminSocket = "/run/rangekeeper-haproxy/admin.sock"
    /// The placeholder address for a router whose name does not resolve when HAProxy starts. Connections to it fail at
    /// once, without a packet. With `none` instead, HAProxy would keep the router disabled even after it is given an
    /// address.
    private static let unresolved = "255.255.255.255"

    func add(to desired: inout DesiredHost) {
        let unit = Topology.HAProxy.unit
        desired.systemPackages.append(SystemPackage.haproxy.name)
        desired.units.append(unit)
        desired.files += [
            DesiredFile(Self.path, unit: unit, .other(.reload), body: configuration),
            DesiredFile(
                "/etc/systemd/system/\(unit)", unit: unit, .other(.restart), body: Self.service),
        ]
        let addresses = topology.daemons(.router).map { $0.address(of: $1) }
        if !addresses.allSatisfy(\.host.isIPAddress) { HAProxyResolverFiles.add(to: &desired) }
    }

    private var configuration: String {
        let address = host.listenAddress(port: haproxy.port)
        return """
            global
                log stdout format short daemon notice
                stats socket \(Self.adminSocket) mode 600 level admin

            defaults
                mode tcp
                log global
                timeout connect 1s
                timeout client 1h
                timeout server 1h

            listen rangekeeper
                bind \(address)\(address.isEveryInterface ? " v4v6" : "")
                balance roundrobin
                option redispatch 1
                option tcp-check
                tcp-check send KV.READY\\r\\n
                tcp-check expect min-recv 8 error-status L7OKC ! string stops
                tcp-check expect min-recv 8 string +READY
                default-server check inter 400ms fastinter 100ms fall 2 rise 2
                default-server on-marked-down shutdown-sessions init-addr libc,\(Self.unresolved)
            \(topology.daemons(.router).map(server).joined(separator: "\n"))
            """
    }

    private func server(on routerHost: Topology.Host, _ router: Topology.Daemon) -> String {
        let settings = DaemonSettings(.router, values: router.settings.filter { !$0.value.isEmpty })
        var line = "    server \(router.name) \(routerHost.address(of: router))"
        // A full router would refuse the health check.
        if let limit = settings["clients.max"].flatMap({ Int($0) }) {
            line += " maxconn \(max(1, limit * 99 / 100))"
        }
        // Not by default: routers accept plain text from the addresses in proxy.from.
        if settings.list("proxy.from").contains(host.address) { line += " send-proxy-v2" }
        return line
    }

    private static let service = """
        [Unit]
        Description=HAProxy for Rangekeeper
        Wants=network-online.target
        After=network-online.target

        [Service]
        Type=notify
        ExecStart=/usr/sbin/haproxy -Ws -f \(path)
        ExecReload=/usr/sbin/haproxy -c -q -f \(path)
        ExecReload=/bin/kill -USR2 $MAINPID
        KillMode=mixed
        SuccessExitStatus=143
        Restart=always
        RestartSec=2s
        User=haproxy
        AmbientCapabilities=CAP_NET_BIND_SERVICE
        RuntimeDirectory=rangekeeper-haproxy
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes

        [Install]
        WantedBy=multi-user.target
        """
}
