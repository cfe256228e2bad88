// The names and wording of steps, for the plan, the progress display and JSON output.

extension ApplyStep {
    public struct Description: Equatable, Sendable {
        /// The name of the action in JSON output, which scripts rely on.
        public let action: String
        public let text: String
        public var host: String?
        /// The lines of a diff, for a step that changes a file or runtime settings.
        public var details: [String] = []

        fileprivate init(
            _ action: String, _ text: String, host: String? = nil, details: [String] = []
        ) {
            (self.action, self.text, self.host, self.details) = (action, text, host, details)
        }
    }

    /// How the step is shown to the operator, or nil for a step that is not shown: one that only keeps records or
    /// reloads systemd.
    public var description: Description? {
        switch action {
        case .cluster(let action): return Self.describe(action)
        case .host(let name, let action):
            var description = Self.describe(action)
            description?.host = name
            return description
        }
    }

    private static func describe(_ action: HostAction) -> Description? {
        switch action {
        case .setState, .reloadSystemd: return nil
        case .install(let names, let version):
            return .init("install", "install \(list(names)) \(version)")
        case .installSystemPackages(let names): return .init("install", "install \(list(names))")
        case .makeDirectory(let path): return .init("createDirectory", "create \(path)")
        case .setAside(let path): return .init("setAside", "rename \(path) to \(path).removed-TIME")
        case .validate(let daemon, _):
            return .init("validate", "validate the \(daemon.role) settings")
        case .write(let file, let old):
            return .init(
                "write", "\(old == nil ? "write" : "update") \(file.path)",
                details: old.map(file.difference) ?? [])
        case .writeSecret(let secret): return .init("writeSecret", "write \(secret.path)")
        case .removeFile(let path): return .init("removeFile", "remove \(path)")
        case .enable(let service): return .init("enable", "enable \(service.unit)")
        case .start(let service, let afresh):
            return .init("start", "\(afresh ? "restart" : "start") \(service.unit)")
        case .reload(let service): return .init("reload", "reload \(service.unit)")
        case .stop(let service): return .init("stop", "stop and disable \(service.unit)")
        }
    }

    private static func describe(_ action: ClusterAction) -> Description? {
        switch action {
        case .record: nil
        case .generateRootSecret(let host):
            .init("generateRootSecret", "generate the CA root secret", host: host)
        case .copySecret(let path, let source, let host):
            .init("writeSecret", "copy \(path) from \(source)", host: host)
        case .awaitControllers: .init("wait", "wait for an active controller")
        case .issueToken(let daemon, let host):
            .init("enroll", "issue a join token for the \(daemon.role)", host: host)
        case .awaitDaemons(let daemons): .init("wait", "wait for \(list(daemons.map(\.name)))")
        case .rollingRestart(let daemons):
            .init(
                "rollingRestart",
                daemons.isEmpty
                    ? "finish an interrupted rolling restart"
                    : "restart \(list(daemons.map(\.name))), one failure domain at a time")
        case .addController(let name, let address):
            .init("addController", "add \(name) at \(address)")
        case .decommission(let names): .init("decommission", "move all replicas off \(list(names))")
        case .recommission(let name): .init("recommission", "cancel the removal of \(name)")
        case .remove(_, let name): .init("remove", "remove \(name) from the cluster")
        case .revoke(_, let name): .init("revoke", "revoke the certificates of \(name)")
        case .setSpare(let name, true): .init("setSpare", "drain \(name) and make it a spare")
        case .setSpare(let name, false): .init("setSpare", "release \(name) from the spare pool")
        case .set(let changes):
            .init(
                "set", "change runtime settings",
                details: changes.flatMap { change in
                    [
                        change.old.map { "- \(change.name) = \($0)" },
                        change.new.map { "+ \(change.name) = \($0)" },
                    ].compactMap(\.self)
                })
        case .createAdmin(let name, let unlessRestored):
            .init(
                "createAdmin",
                "create the admin user \(name)"
                    + (unlessRestored ? ", unless the backup has it" : ""))
        case .probeBackup(let destination):
            .init("probeBackup", "test \(destination) from each host")
        case .checkRestoreSource(let source):
            .init("checkRestoreSource", "check the backup in \(source) from each host")
        case .installRootSecret(let hosts):
            .init("writeSecret", "install the lost cluster's CA root secret on \(list(hosts))")
        case .restoreAuthority: .init("restoreAuthority", "reinstate the lost cluster's CA")
        case .restore(let source):
            .init("restore", "restore tables, users and settings from \(source)")
        case .writeAuthority(let path, let host): .init("write", "write \(path)", host: host)
        case .backUp(let destination): .init("backUp", "take the first backup to \(destination)")
        }
    }

    private static func list(_ names: [String]) -> String { names.joined(separator: ", ") }
}
