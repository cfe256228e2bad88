// Reads one entry of `hosts`.
import DeployCore
import KVBase
import SettingsCore

struct HostDecoder {
    let reader: FieldReader
    let settings: SettingsDecoder
    /// The file's settings for all daemons of a role.
    let inherited: [DaemonRole: [String: String]]

    static let optionalKeys = [
        "ssh", "zone", "roles", "disks", "spare", "settings", "names", "nodes", "controller-data",
    ]
    private static let nodesMax = 64

    func host(_ name: String, _ fields: [String: Field], isController: Bool) -> Topology.Host {
        let roles = roles(fields["roles"], isController: isController)
        let names = reader.fields(fields["names"], optional: SettingsDecoder.roles)
        let sections = reader.fields(fields["settings"], optional: SettingsDecoder.roles)
        var daemons: [Topology.Daemon] = []
        for role in DaemonRole.allCases {
            let (nameField, section) = (names[role.rawValue], sections[role.rawValue])
            guard roles.contains(role) else {
                let keys = role == .node ? ["disks", "spare", "nodes"] : ["\(role.rawValue)-data"]
                refuse(
                    [nameField, section] + keys.map { fields[$0] },
                    "\(name) runs no \(role.rawValue)")
                continue
            }
            let values = inherited[role, default: [:]].merging(settings.daemon(role, section)) {
                $1
            }
            let daemonName = reader.text(nameField, .daemonName) ?? role.defaultName(onHost: name)
            if role != .node {
                let disks =
                    role == .controller ? directories(fields["controller-data"], max: 1) : nil
                daemons.append(
                    Topology.Daemon(role: role, name: daemonName, disks: disks, settings: values))
            } else if let list = fields["nodes"] {
                refuse(
                    [nameField, fields["disks"], fields["spare"]], "belongs in an entry of `nodes`")
                daemons += nodes(list, inheriting: values)
            } else {
                daemons.append(node(daemonName, fields, values))
            }
        }
        let address = reader.text(fields["address"], .address) ?? ""
        return Topology.Host(
            name: name, address: TextRule.ipAddress(address) ?? address,
            ssh: reader.text(fields["ssh"], .ssh), zone: settings.zone(fields["zone"]),
            daemons: daemons)
    }

    private func roles(_ field: Field?, isController: Bool) -> [DaemonRole] {
        let implied: [DaemonRole] = isController ? [.controller] : []
        guard let field else { return implied + [.node, .router] }
        let listed = reader.elements(field, max: 16).compactMap {
            reader.reference($0, to: "role", among: SettingsDecoder.roles).flatMap(DaemonRole.init)
        }
        if listed.contains(.controller), !isController {
            reader.report(.conflict, field, "a controller's host must be listed in `controllers`")
        }
        return implied + listed
    }

    private func nodes(_ list: Field, inheriting values: [String: String]) -> [Topology.Daemon] {
        reader.elements(list, max: Self.nodesMax).compactMap { entry in
            let fields = reader.fields(
                entry, required: ["name"], optional: ["disks", "spare", "settings"])
            let own = values.merging(settings.daemon(.node, fields["settings"])) { $1 }
            return reader.text(fields["name"], .daemonName).map { node($0, fields, own) }
        }.sorted { $0.name < $1.name }
    }

    private func node(_ name: String, _ fields: [String: Field], _ values: [String: String])
        -> Topology.Daemon
    {
        Topology.Daemon(
            role: .node, name: name,
            disks: directories(fields["disks"], max: Limits.dataDirectoriesMax),
            isSpare: reader.value(fields["spare"], as: .boolean) == "true", settings: values)
    }

    private func directories(_ field: Field?, max limit: Int) -> [String]? {
        guard let field else { return nil }
        let elements = reader.elements(field, max: limit)
        if elements.isEmpty { reader.report(.missing, field, "name a directory, or omit the key") }
        return elements.compactMap { reader.text($0, .directory) }
    }

    private func refuse(_ fields: [Field?], _ reason: String) {
        for case let field? in fields { reader.report(.conflict, field, reason) }
    }
}
