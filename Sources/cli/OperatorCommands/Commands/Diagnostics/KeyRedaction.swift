import Deployment

/// Removes record keys from a support bundle. Keys also occur inside messages, so text is kept only
/// in fields that are known to hold none. New fields are thus redacted by default.
enum KeyRedaction {
    private static let keylessFiles: Set<Substring> = [
        "config.json", "metrics.txt", "debug.json", "debug-settings.json", "readyz.json",
        "livez.json",
        HostDiagnostics.factsFile[...],
    ]
    private static let keylessFields: Set<String> = [
        "acks", "address", "admin", "caller", "causedBy", "cluster", "code", "engine", "form",
        "group", "health", "kind",
        "leader", "level", "name", "node", "nodes", "origin", "partitioning", "proven", "replica",
        "resp", "role", "rpc", "runbook", "severity", "stage", "state", "step", "table", "tables",
        "type", "user", "verb", "verdict", "version", "zone",
    ]

    /// Returns the redacted file, or nil if it must be left out. Daemons log no keys, so a log is kept whole if
    /// `keepsLogs` is set.
    static func redact(_ file: DebugBundle.File, keepsLogs: Bool) -> String? {
        if file.name.hasSuffix(".log") || file.name.hasSuffix("/log.txt") {
            return keepsLogs ? file.text : nil
        }
        if let name = file.name.split(separator: "/").last, keylessFiles.contains(name) {
            return file.text
        }
        return JSONValue(parsing: Array(file.text.utf8)).map {
            redact($0, field: "").encoded(pretty: true) + "\n"
        }
    }

    private static func redact(_ value: JSONValue, field: String) -> JSONValue {
        switch value {
        case .string(let text) where !text.isEmpty && !keylessFields.contains(field):
            .string("(redacted)")
        case .array(let elements): .array(elements.map { redact($0, field: field) })
        case .object(let fields):
            .object(Dictionary(uniqueKeysWithValues: fields.map { ($0, redact($1, field: $0)) }))
        default: value
        }
    }
}
