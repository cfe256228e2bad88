import AdminAPI
import DeployCore

/// The table of a topology file's hosts that `cluster check` and `cluster apply` print before their results.
struct HostTable {
    let hosts: [HostOverview]

    init(_ topology: Topology) { hosts = topology.hosts.map { HostOverview($0, in: topology) } }

    func lines(_ palette: Palette) -> [String] {
        palette.table(hosts, ["HOST", "ADDRESS", "ZONE", "ROLES", "DISKS"]) { host in
            let roles = host.roles.map { $0 == DaemonRole.node.rawValue ? Self.nodes(host) : $0 }
            return [
                host.name, host.address, host.zone ?? "-", roles.joined(separator: ", "),
                host.disks.isEmpty ? "-" : host.disks.joined(separator: ", "),
            ]
        }
    }

    static func fields(_ host: HostOverview) -> [String: JSONValue] {
        [
            "name": .string(host.name), "address": .string(host.address), "zone": .text(host.zone),
            "roles": .texts(host.roles), "disks": .texts(host.disks), "spares": .texts(host.spares),
        ]
    }

    private static func nodes(_ host: HostOverview) -> String {
        guard host.nodeCount > 1 else { return host.spares.isEmpty ? "node" : "node (spare)" }
        return "\(host.nodeCount) nodes"
            + (host.spares.isEmpty ? "" : " (\(host.spares.count) spare)")
    }
}
