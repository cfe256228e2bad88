// Reads the `settings` of a topology file, with the checks of the daemons themselves.
import Cryptography
import DeployCore
import KVBase
import ObjectStore
import SettingsCore

struct SettingsDecoder {
    let reader: FieldReader
    /// Whether the file has a `backup` section.
    let hasBackup: Bool

    static let roles = DaemonRole.allCases.map(\.rawValue)
    private static let setByBackup = [
        "backup.to", "data-backup.to", "data-backup.credentials", "data-backup.key",
    ]

    func runtime(_ field: Field?) -> [String: String] {
        var values: [String: String] = [:]
        for (field, setting) in resolve(field, among: SettingsCatalog.runtime) {
            let value = reader.value(field, as: setting.kind)
            values[setting.name] = setting.isBoolean ? (value == "true" ? "on" : "off") : value
        }
        return values
    }

    /// Decodes and validates the settings of a daemon role, and returns their values by name. A null value becomes an
    /// empty string, which removes an inherited setting.
    func daemon(_ role: DaemonRole, _ field: Field?) -> [String: String] {
        var values: [String: String] = [:]
        for (field, setting) in resolve(field, among: SettingsCatalog.settings(of: role)) {
            let name = setting.name
            if setting.isSecret {
                reader.report(
                    .secret, field,
                    "secrets do not belong in this file; put it into /etc/credstore/\(role.program).\(name) on the hosts"
                )
            } else if let source = SettingsCatalog.derived[name] {
                reader.report(.conflict, field, "this setting is generated; use \(source)")
            } else if name.hasPrefix("join.") {
                reader.report(.conflict, field, "`kvctl cluster apply` enrolls the daemons itself")
            } else if hasBackup, Self.setByBackup.contains(name) {
                reader.report(.conflict, field, "cannot be combined with `backup`")
            } else if field.node.isNull,
                !["listen.rpc", "listen.resp", "security.mode"].contains(name)
            {
                values[name] = ""
            } else {
                values[name] = value(field, of: setting, role)
            }
        }
        return values
    }

    /// Returns the field's backup destination, which is a directory or an S3 URL. Reports a problem and returns nil if
    /// it is invalid.
    func destination(_ field: Field?) -> String? {
        guard let field, let text = reader.text(field) else { return nil }
        guard text.contains("://") else { return reader.text(field, .directory) }
        guard text.hasPrefix("s3://") else {
            reader.report(.invalid, field, "must be a directory or s3://BUCKET/PREFIX?endpoint=URL")
            return nil
        }
        do {
            _ = try ObjectStoreLocation.settings(text)
        } catch {
            // An unknown option may be an access key.
            reader.report(.invalid, field, error.message.replacing("'\(text)'", with: "the URL"))
            return nil
        }
        reader.warnOfVariable(inURL: text, field)
        return storable(text, as: "backup.destination", .node, field)
    }

    func zone(_ field: Field?) -> String? {
        guard let field, let text = reader.text(field) else { return nil }
        guard text.utf8.count <= Limits.nodeTextBytesMax else {
            reader.report(.limit, field, "longer than \(Limits.nodeTextBytesMax) bytes")
            return nil
        }
        return storable(text, as: "zone", .node, field)
    }

    private func value(_ field: Field, of setting: Setting, _ role: DaemonRole) -> String? {
        switch setting.name {
        case "backup.to", "data-backup.to": return destination(field)
        case "security.dir": return reader.text(field, .directory)
        case "zone": return zone(field)
        default: break
        }
        let parts = setting.isList ? reader.elements(field, max: 256) : [field]
        let values = parts.compactMap { reader.value($0, as: setting.kind) }
        guard values.count == parts.count else { return nil }
        // The daemons read a lone comma as an empty list, whereas no value would select the default.
        let value = values.allSatisfy(\.isEmpty) ? "," : values.joined(separator: ",")
        if setting.name == "security.hosts" { warnOfInvalidHosts(value, field) }
        if setting.isPath, !value.hasPrefix("/") {
            reader.report(
                setting.isCredential ? .secret : .invalid, field,
                "must be an absolute path on the host")
        } else if case .address = setting.kind, let address = try? SocketAddress.parse(value) {
            if !(setting.name.hasPrefix("listen.") && address.isEveryInterface && address.port != 0)
            {
                guard reader.text(field, .endpoint) != nil else { return nil }
            }
            if setting.name == "listen.resp", TextRule.ipAddress(address.host) == nil {
                reader.report(
                    .invalid, field, "systemd needs an IP address or \":PORT\", not a name")
            }
        }
        return storable(value, as: setting.name, role, field)
    }

    /// Warns of each entry of `security.hosts` that the daemons refuse. That is no error, because every host may
    /// override the value.
    private func warnOfInvalidHosts(_ list: String, _ field: Field) {
        for host in list.split(separator: ",") where !Signer.isHost(String(host)) {
            reader.warn(
                field,
                "\"\(host.prefix(80))\" is not a host name or address, so the daemons will refuse it"
            )
        }
    }

    /// Returns `value` if the daemon would read it back unchanged from its settings file. Otherwise reports a problem
    /// and returns nil.
    private func storable(_ value: String, as name: String, _ role: DaemonRole, _ field: Field)
        -> String?
    {
        let settings = DaemonSettings(role, values: [name: value])
        if DaemonSettings(role, text: settings.text) == settings { return value }
        reader.report(
            .invalid, field,
            "a settings file cannot hold this value; remove quotes and outer spaces")
        return nil
    }

    private func resolve(_ section: Field?, among settings: [Setting]) -> [(Field, Setting)] {
        func setting(_ field: Field) -> Setting? {
            let name = RuntimeSettingAliases.canonicalName(field.key)
            return settings.first { $0.hasName(name) }
        }
        let fields = flattened(section, prefix: "")
        for field in fields where setting(field) == nil {
            reader.report(
                .unknown, field, "unknown setting" + hint(for: field.key, among: settings))
        }
        return reader.unique(fields) { setting($0)?.name }.compactMap { field in
            setting(field).map { (field, $0) }
        }
    }

    private func hint(for name: String, among settings: [Setting]) -> String {
        var sections = DaemonRole.allCases.filter { SettingsCatalog.setting(name, of: $0) != nil }
            .map(\.rawValue)
        if SettingsCatalog.runtime.contains(where: { $0.hasName(name) }) {
            sections.append("cluster")
        }
        return sections.isEmpty
            ? FieldReader.hint(for: name, among: settings.map(\.name))
            : " here; it belongs under \(sections.joined(separator: " or "))"
    }

    /// Flattens nested mappings, so that `log: {level: info}` becomes `log.level: info`.
    private func flattened(_ section: Field?, prefix: String) -> [Field] {
        reader.entries(section).flatMap { entry in
            let field = Field(key: prefix + entry.key, line: entry.line, node: entry.node)
            // No setting has a longer name, and each level would copy it for all entries below.
            return entry.node.isMapping && field.key.utf8.count < 64
                ? flattened(field, prefix: "\(field.key).") : [field]
        }
    }
}
