import SettingsCore

/// A copy of the daemons' setting declarations, because kvctl does not link the daemons' code. A test checks that the
/// copy matches.
public enum SettingsCatalog {
    public static func settings(of role: DaemonRole) -> [Setting] {
        switch role {
        case .controller: controller + common
        case .node: node + common
        case .router: router + common
        }
    }

    public static func setting(_ name: String, of role: DaemonRole) -> Setting? {
        settings(of: role).first { $0.hasName(name) }
    }

    /// Whether two spellings, such as `60s` and `1m`, are the same value of a runtime setting.
    public static func isSameRuntimeValue(_ name: String, _ left: String, _ right: String) -> Bool {
        guard let setting = runtime.first(where: { $0.hasName(name) }) else { return left == right }
        return setting.canonical(left) == setting.canonical(right)
    }

    /// If `name` is a per-daemon setting, returns advice on where to set it, for an operator who took it for a runtime
    /// setting. Otherwise returns nil.
    public static func whereToSet(_ name: String) -> String? {
        let roles = DaemonRole.allCases.filter { setting(name, of: $0) != nil }
        guard let role = roles.first, let declared = setting(name, of: role) else { return nil }
        let programs = roles.map(\.program).joined(separator: ", ")
        let action = declared.reloads ? "reload" : "restart"
        var lines = [
            "\(name) is not a runtime setting; each daemon has its own (\(programs))",
            declared.isSecret
                ? "put it into /etc/credstore/PROGRAM.\(declared.name), then restart the daemon"
                : "set it in the daemon's file in /etc/rangekeeper, then \(action) the daemon",
        ]
        if isConfigurable(declared.name, of: role) {
            let sections = roles.map { "settings.\($0.rawValue)" }.joined(separator: " or ")
            lines.append("or set it under \(sections) in cluster.yaml, then: kvctl cluster apply")
        }
        return lines.joined(separator: "\n")
    }

    /// Returns whether the `settings` section of a topology file may set `name`. It may set any setting of the role
    /// except secrets, `derived` settings and `join.*`.
    static func isConfigurable(_ name: String, of role: DaemonRole) -> Bool {
        setting(name, of: role)?.isSecret == false && derived[name] == nil
            && !name.hasPrefix("join.")
    }

    /// The daemon settings derived from the topology, each mapped to the topology file's key that determines it.
    public static let derived = [
        "name": "the host's `names`", "data": "the host's `disks` or `controller-data`",
        "spare": "the host's `spare`", "controllers": "`controllers`", "peers": "`controllers`",
        "backup.destination": "`backup`",
    ]
}

extension Setting {
    /// Returns the canonical spelling of a value. An invalid value is returned unchanged.
    func canonical(_ text: String) -> String {
        (try? SettingValue.parse(text, as: kind))?.written(as: kind) ?? text
    }
}
