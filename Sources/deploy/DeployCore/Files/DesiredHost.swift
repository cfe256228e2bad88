/// The packages, files, units and ports that the topology requires of one host. Join tokens and the CA root secret are
/// not included, because they depend on the cluster's state.
public struct DesiredHost: Equatable, Sendable {
    /// Rangekeeper's packages.
    public var packages: [String] = []
    /// Packages of the distribution.
    public var systemPackages: [String] = []
    /// The directories to create, owned by `rangekeeper` and with mode 750.
    public var directories: [String] = []
    public var files: [DesiredFile] = []
    public var secrets: [DesiredSecret] = []
    /// The systemd units to enable and start, in this order.
    public var units: [String] = []
    public var ports: [DesiredPort] = []
    /// The path at which to install the cluster's CA certificates (the output of `kvctl certs ca`) for Prometheus and
    /// Alertmanager, or nil if the host needs none. The file has mode 644, and both programs reread it by themselves.
    public var authorityPath: String?

    static let authorityFile = "/etc/rangekeeper/authority.pem"
}

/// A file in /etc/credstore, with mode 600. systemd reads it when a unit starts.
public struct DesiredSecret: Equatable, Sendable {
    public var path: String
    public var source: Topology.SecretSource
    public var units: [String]
}

public struct DesiredPort: Equatable, Sendable {
    public var port: UInt16
    /// The systemd service that listens on the port.
    public var unit: String
}
