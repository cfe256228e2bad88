// The contents of a daemon's settings file, compared by meaning rather than by spelling.
import KVBase
import SettingsCore

public struct DaemonSettings: Equatable, Sendable {
    public let role: DaemonRole
    /// The values that the file sets explicitly, by setting name.
    public let values: [String: String]

    public init(_ role: DaemonRole, values: [String: String]) {
        self.role = role
        self.values = values
    }

    /// Parses the text of a settings file. Fails if it has a syntax error.
    public init?(_ role: DaemonRole, text: String) {
        let declared = SettingsCatalog.settings(of: role)
        guard let file = try? SettingsFile(text, path: "", settings: declared) else {
            return nil
        }
        var values: [String: String] = [:]
        for entry in file.entries {
            let value =
                SettingsCatalog.setting(entry.name, of: role).map {
                    WrittenValue(entry.written, of: $0).text
                } ?? String(entry.written)
            values[entry.name] = values[entry.name].map { "\($0),\(value)" } ?? value
        }
        self.init(role, values: values)
    }

    /// The value or the default, in canonical form. Nil if the setting is unset.
    public subscript(name: String) -> String? {
        guard let setting = SettingsCatalog.setting(name, of: role) else { return values[name] }
        guard let text = values[name] ?? setting.defaultValue else { return nil }
        let value = setting.canonical(text)
        return value.isEmpty && (setting.defaultValue ?? "").isEmpty ? nil : value
    }

    public func list(_ name: String) -> [String] {
        self[name]?.split(separator: ",").map(String.init) ?? []
    }

    /// The text of the settings file. It has no section headers, because a key may carry the name of its section.
    public var text: String {
        values.sorted { $0.key < $1.key }.map { name, value in
            let needsQuotes = value.contains { "#;'\"".contains($0) }
            let quote = !needsQuotes ? "" : value.contains("\"") ? "'" : "\""
            return "\(name) = \(quote)\(value)\(quote)\n"
        }.joined()
    }

    /// The names of the settings that differ, sorted.
    public func changes(from old: DaemonSettings) -> [String] {
        Set(values.keys).union(old.values.keys).sorted().filter { name in
            Self.unordered.contains(name)
                ? Set(list(name)) != Set(old.list(name)) : self[name] != old[name]
        }
    }

    /// Returns what a daemon that runs with `old` needs in order to adopt these settings, such as a reload or a
    /// restart.
    public func effect(replacing old: DaemonSettings) -> ChangeEffect {
        changes(from: old).map { effect(ofChanging: $0, from: old) }.max() ?? .nothing
    }

    func effect(ofChanging name: String, from old: DaemonSettings) -> ChangeEffect {
        switch name {
        // Only the first start reads these. The socket unit overrides `listen.resp`.
        case "join.controller", "join.token", "listen.resp":
            return .nothing
        // `require` only concerns a new cluster.
        case "security.mode":
            return isOpen == old.isOpen ? .nothing : .restart
        // A daemon must know every controller, but skips an address where none answers.
        case "controllers":
            return Set(list(name)).isSubset(of: old.list(name)) ? .nothing : .restart
        // The metadata holds the membership, so only a member's new address matters.
        case "peers":
            let before = old.peers
            return peers.allSatisfy { before[$0.key] ?? $0.value == $0.value } ? .nothing : .restart
        default:
            return SettingsCatalog.setting(name, of: role)?.reloads == true ? .reload : .restart
        }
    }

    /// The addresses of the controller's peers, by name.
    var peers: [String: String] {
        var addresses: [String: String] = [:]
        for peer in list("peers") {
            let parts = peer.filter { !$0.isWhitespace }.split(separator: "=").map(String.init)
            if parts.count == 2 { addresses[parts[0]] = parts[1] }
        }
        return addresses
    }

    private static let unordered: Set = [
        "controllers", "peers", "security.hosts", "admin.open", "proxy.from",
    ]
}
