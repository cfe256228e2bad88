// The settings that a topology file may name.
import SettingsCore

/// A copy of the daemons' declarations, because kvctl does not link the daemons. A test keeps it
/// current.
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

    /// Whether `settings` in a topology file may set it.
    static func isConfigurable(_ name: String, of role: DaemonRole) -> Bool {
        setting(name, of: role)?.isSecret == false && derived[name] == nil
            && !name.hasPrefix("join.")
    }

    /// Settings that the topology determines, each with the key of the file that does so.
    public static let derived = [
        "name": "the host's `names`", "data": "the host's `disks` or `controller-data`",
        "spare": "the host's `spare`", "controllers": "`controllers`", "peers": "`controllers`",
        "backup.destination": "`backup`",
    ]
}

extension Setting {
    /// An invalid value stays as it is.
    func canonical(_ text: String) -> String {
        (try? SettingValue.parse(text, as: kind))?.written(as: kind) ?? text
    }
}
