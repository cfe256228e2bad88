// The secrets that a topology file refers to, each with its key in the file.

public struct SecretReference: Equatable, Sendable {
    /// The path of the key in the topology file, such as `backup.key`.
    public let key: String
    public let source: Topology.SecretSource

    /// Whether the secret is one line, as all are but the backup's files of keys.
    public var isPassword: Bool { !key.hasPrefix("backup.") }
}

extension Topology {
    /// All of the file's references to secrets. Several of them may have the same source.
    public var secretReferences: [SecretReference] {
        var references: [SecretReference] = []
        func add(_ key: String, _ source: SecretSource?) {
            if let source { references.append(SecretReference(key: key, source: source)) }
        }
        func addChannels(_ key: String, _ channels: [Alertmanager.Channel]?) {
            for channel in channels ?? [] {
                switch channel {
                case .webhook(let webhook): add("\(key).webhook.token", webhook.token)
                case .email(let email): add("\(key).email.password", email.password)
                case .slack(let source): add("\(key).slack", source)
                case .pagerDuty(let source): add("\(key).pagerduty", source)
                }
            }
        }
        add("backup.credentials", backup?.credentials)
        add("backup.key", backup?.key)
        add("prometheus.token", prometheus?.token)
        addChannels("alertmanager.receiver", alertmanager?.receiver)
        addChannels("alertmanager.warnings", alertmanager?.warnings)
        add("alertmanager.heartbeat.token", alertmanager?.heartbeat?.token)
        return references
    }
}
