import KVBase

/// Generates the files of the cluster's Prometheus. It has its own unit, configuration and data, so another Prometheus
/// on the host is not affected.
struct PrometheusFiles {
    let topology: Topology
    let host: Topology.Host
    let prometheus: Topology.Prometheus

    private static let unit = Topology.Prometheus.unit
    static let path = "/etc/rangekeeper/prometheus.yml"
    private static let tokenName = "rangekeeper-prometheus.token"

    private struct Target {
        let daemon: Topology.Daemon
        let address: SocketAddress
        let usesTLS: Bool

        var scheme: String { usesTLS ? "https" : "http" }
    }

    func add(to desired: inout DesiredHost) {
        let (targets, unit) = (targets, Self.unit)
        desired.systemPackages.append(SystemPackage.prometheus.name)
        desired.units.append(unit)
        desired.files += [
            DesiredFile(Self.path, unit: unit, .other(.reload), body: configuration(targets)),
            DesiredFile("/etc/systemd/system/\(unit)", unit: unit, .other(.restart), body: service),
        ]
        if targets.contains(where: \.usesTLS) { desired.authorityPath = DesiredHost.authorityFile }
        if let token = prometheus.token {
            desired.secrets.append(
                DesiredSecret(
                    path: "/etc/credstore/\(Self.tokenName)", source: token, units: [unit]))
        }
    }

    /// The admin endpoints to scrape. They come from the topology file, because the controllers' service discovery
    /// would miss a daemon that never joined, and all daemons if Prometheus starts during an outage.
    private var targets: [Target] {
        topology.hosts.flatMap { host in
            host.daemons.filter { host.listenAddress(of: $0, .admin) != nil }.map { daemon in
                Target(
                    daemon: daemon, address: host.address(of: daemon, .admin),
                    usesTLS: topology.settings(of: daemon, on: host)["admin.tls"] == "true")
            }
        }
    }

    private func configuration(_ targets: [Target]) -> String {
        var lines = [
            "global:", "  scrape_interval: 15s", "  evaluation_interval: 15s", "  external_labels:",
            "    cluster: \(JSONText.quoted(topology.name))",
        ]
        if let first = targets.first(where: { $0.daemon.role == .controller }) {
            lines.append("    runbooks: \"\(first.scheme)://\(first.address)/runbooks\"")
        }
        lines.append("rule_files:")
        lines += ["rules", "alerts"].map {
            "  - /usr/share/rangekeeper/dashboards/prometheus/\($0)/*.yml"
        }
        lines.append("scrape_configs:")
        for role in DaemonRole.allCases {
            lines += job(role, targets.filter { $0.daemon.role == role })
        }
        // The alert `KVWatchdog` tells the controllers which notifications fail.
        if let address = topology.alertmanagerAddress {
            lines += [
                "  - job_name: rangekeeper-alertmanager", "    static_configs:",
                "      - targets: [\(JSONText.quoted(address.description))]",
                "        labels: {instance: alertmanager}",
            ]
        }
        let alertmanagers =
            [topology.alertmanagerAddress].compactMap(\.self) + prometheus.alertmanagers
        if !alertmanagers.isEmpty {
            let addresses = alertmanagers.map { JSONText.quoted($0.description) }
            lines += [
                "alerting:", "  alert_relabel_configs:",
                "    - {regex: runbooks, action: labeldrop}",
                "  alertmanagers:", "    - static_configs:",
                "        - targets: [\(addresses.joined(separator: ", "))]",
            ]
        }
        return lines.joined(separator: "\n")
    }

    private func job(_ role: DaemonRole, _ targets: [Target]) -> [String] {
        var lines = ["  - job_name: \(role.program)", "    honor_labels: true"]
        if targets.contains(where: \.usesTLS) {
            lines.append("    tls_config: {ca_file: \(DesiredHost.authorityFile)}")
        }
        if prometheus.token != nil {
            lines.append(
                "    authorization: {credentials_file: /run/credentials/\(Self.unit)/token}")
        }
        lines.append("    static_configs:")
        for target in targets {
            let name = JSONText.quoted(target.daemon.name)
            lines.append("      - targets: [\(JSONText.quoted(target.address.description))]")
            lines.append("        labels: {instance: \(name), __scheme__: \(target.scheme)}")
        }
        return lines
    }

    private var service: String {
        """
        [Unit]
        Description=Prometheus for Rangekeeper
        Wants=network-online.target
        After=network-online.target time-sync.target

        [Service]
        ExecStart=/usr/bin/prometheus --config.file=\(Self.path) \\
            --storage.tsdb.path=/var/lib/rangekeeper-prometheus \\
            --web.listen-address=\(host.listenAddress(port: prometheus.port).setting)
        ExecReload=/bin/kill -HUP $MAINPID
        Restart=always
        RestartSec=2s
        User=prometheus
        StateDirectory=rangekeeper-prometheus
        LimitNOFILE=32768
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        \(prometheus.token == nil ? "" : "LoadCredential=token:\(Self.tokenName)\n")
        [Install]
        WantedBy=multi-user.target
        """
    }
}
