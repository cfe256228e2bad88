// Performs the steps of a plan that involve one host.

import DeployCore
import KVBase

struct HostActions: Sendable {
    let topology: Topology
    let request: ClusterApply.Request
    let progress: HostProgress

    func run(_ action: HostAction, on session: HostSession) throws(DeployError) {
        switch action {
        case .install(let names, _):
            try request.packages.install(names, on: session, progress: progress)
        case .installSystemPackages(let names):
            try SystemPackages(session: session).install(names)
        case .makeDirectory(let path) where path == topology.backup?.directory:
            try session.makeBackupDirectory(path)
        case .makeDirectory(let path):
            try session.makeDirectory(path, mode: 0o750, owner: "rangekeeper:rangekeeper")
        case .setAside(let path): try session.setAside(directory: path)
        case .validate(let daemon, let settings): try validate(settings, of: daemon, on: session)
        case .setState(let key, let value): try session.setState(key, value)
        case .write(let file, _): try session.writeFile(file.path, Bytes(file.content.utf8))
        case .writeSecret(let secret):
            try session.writeSecret(secret.path, request.secrets[secret.source])
        case .removeFile(let path): try session.removeFile(path)
        case .reloadSystemd: try session.reloadSystemd()
        case .enable(let service): try session.systemctl(.enable, service.units)
        case .start(let service, let afresh):
            if afresh { try session.systemctl(.stop, service.units) }
            try session.systemctl(.start, service.units)
        case .reload(let service): try session.systemctl(.reload, [service.unit])
        case .stop(let service):
            try session.systemctl(.disable, service.units)
            try session.systemctl(.stop, service.units)
        }
    }

    private func validate(_ settings: String, of daemon: Topology.Daemon, on session: HostSession)
        throws(DeployError)
    {
        let prefix = HostPaths.credential(daemon.role.program + ".")
        let secrets = topology.host(named: session.name).map { topology.desired($0).secrets } ?? []
        var credentials: [String: Bytes] = [:]
        for secret in secrets where secret.units.contains(daemon.unit) {
            credentials[String(secret.path.dropFirst(prefix.count))] =
                request.secrets[secret.source]
        }
        // The check needs a root secret for a new controller, which gets the real one, or a join token, only later.
        if daemon.role == .controller {
            credentials["security.seal"] = Bytes(String(repeating: "1", count: 64).utf8)
        }
        try session.checkSettings(settings, credentials: credentials, of: daemon)
    }
}

extension HostSession {
    func writeSecret(_ path: String, _ content: Bytes) throws(DeployError) {
        try writeCredential(String(path.dropFirst(HostPaths.credential("").count)), content)
    }
}
