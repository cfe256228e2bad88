/// A host's address, zone, roles and disks, for the table printed at the start of a deployment plan or a host check.
public struct HostOverview: Equatable, Sendable {
    public let name: String
    public let address: String
    public let zone: String?
    /// The roles of its daemons, followed by services such as `prometheus`.
    public let roles: [String]
    /// The data directories of its nodes.
    public let disks: [String]
    public let nodeCount: Int
    /// The names of its spare nodes.
    public let spares: [String]

    public init(_ host: Topology.Host, in topology: Topology) {
        (name, address) = (host.name, host.address)
        zone = host.zones.isEmpty ? nil : host.zones.joined(separator: ",")
        let units = topology.desired(host).units
        roles =
            DaemonRole.allCases.filter { role in host.daemons.contains { $0.role == role } }
            .map(\.rawValue)
            + ServiceRole.all.filter { units.contains($0.unit) }.map(\.name)
        disks = host.nodes.flatMap(\.disks)
        nodeCount = host.nodes.count
        spares = host.nodes.filter(\.isSpare).map(\.name)
    }
}

extension Topology.Host {
    /// The zones in effect. A daemon's own `zone` setting overrides that of the host, so there can be several.
    var zones: [String] {
        let placed = daemons.filter { $0.role != .controller }
        let names = placed.isEmpty ? [zone] : placed.map { $0.settings["zone"] ?? zone }
        return Set(names.compactMap(\.self)).filter { !$0.isEmpty }.sorted()
    }
}
