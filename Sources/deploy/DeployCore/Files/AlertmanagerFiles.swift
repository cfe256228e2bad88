import KVBase

/// Generates the files of the cluster's Alertmanager. It has its own unit, configuration and data, so another
/// Alertmanager on the host is not affected.
struct AlertmanagerFiles {
    let topology: Topology
    let host: Topology.Host
    let alertmanager: Topology.Alertmanager

    private static let unit = Topology.Alertmanager.unit
    private static let path = "/etc/rangekeeper/alertmanager.yml"

    func add(to desired: inout DesiredHost) {
        let receivers = AlertReceivers(alertmanager, topology)
        let configuration = [AlertRouting.routes, receivers.text, AlertRouting.inhibitions]
        desired.systemPackages.append(SystemPackage.alertmanager.name)
        desired.units.append(Self.unit)
        desired.files += [
            DesiredFile(
                Self.path, unit: Self.unit, .other(.reload),
                body: configuration.joined(separator: "\n")),
            DesiredFile(
                "/etc/systemd/system/\(Self.unit)", unit: Self.unit, .other(.restart),
                body: service(credentials: receivers.credentials.map(\.name))),
        ]
        if receivers.needsAuthority { desired.authorityPath = DesiredHost.authorityFile }
        desired.secrets += receivers.credentials.map {
            DesiredSecret(
                path: HostPaths.credential(Self.storedName($0.name)), source: $0.source,
                units: [Self.unit])
        }
    }

    private static func storedName(_ credential: String) -> String {
        "rangekeeper-alertmanager.\(credential)"
    }

    private var listenAddress: SocketAddress {
        topology.alertmanagerAddress.flatMap { $0.isLoopback ? $0 : nil }
            ?? host.listenAddress(port: alertmanager.port)
    }

    /// Returns the text of Alertmanager's systemd unit, which loads the named `credentials`. The empty
    /// `--cluster.listen-address` turns off gossip, whose port another Alertmanager may need.
    private func service(credentials: [String]) -> String {
        """
        [Unit]
        Description=Alertmanager for Rangekeeper
        Wants=network-online.target
        After=network-online.target time-sync.target

        [Service]
        ExecStartPre=/usr/bin/amtool check-config \(Self.path)
        ExecStart=/usr/bin/prometheus-alertmanager --config.file=\(Self.path) \\
            --storage.path=/var/lib/rangekeeper-alertmanager \\
            --web.listen-address=\(listenAddress.setting) --cluster.listen-address=
        ExecReload=/usr/bin/amtool check-config \(Self.path)
        ExecReload=/bin/kill -HUP $MAINPID
        Restart=always
        RestartSec=2s
        User=prometheus
        StateDirectory=rangekeeper-alertmanager
        NoNewPrivileges=yes
        ProtectSystem=strict
        ProtectHome=yes
        \(credentials.map { "LoadCredential=\($0):\(Self.storedName($0))\n" }.joined())
        [Install]
        WantedBy=multi-user.target
        """
    }
}
