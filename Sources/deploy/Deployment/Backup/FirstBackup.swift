import AdminAPI
import DeployCore
import KVBase

/// Takes a data backup and a metadata backup, which proves that nodes and controller can write to the destination.
struct FirstBackup {
    /// How long a failing backup is repeated, unless the nodes are still copying their tables.
    private static let patience = Nanoseconds.seconds(120)

    let calls: ClusterCalls
    let progress: HostProgress

    /// Takes the data backup and then the metadata backup, retrying each for up to `patience`. A failed backup does not
    /// say whether the cause is temporary, so `diagnose` is called after the first failure, and throws if the
    /// destination is unusable.
    func run(diagnose: () throws(DeployError) -> Void) throws(DeployError) {
        var isDiagnosed = false
        var commands = ["backup now --scope data", "backup now"][...]
        while let command = commands.first {
            do throws(DeployError) {
                try progress.wait(atMost: Self.patience) { () throws(DeployError) in
                    let reply = try calls.reply(command, timeout: .seconds(600))
                    guard reply.status != 0 else { return nil }
                    // The controller also refuses while the backup of an interrupted run is in progress.
                    if reply.error.isPermanent, reply.error.kind != .refused { throw reply.error }
                    if !isDiagnosed { try diagnose() }
                    isDiagnosed = true
                    return "the backup is incomplete (kvctl backup status): \(Self.cause(reply))"
                }
                commands.removeFirst()
            } catch {
                guard error.kind == .timeout, isCopying else { throw error }
            }
        }
    }

    /// Whether the nodes are uploading their first copy of the tables without errors. That can take hours.
    private var isCopying: Bool {
        guard
            let status = try? calls.view(
                "backup status --scope data", as: DataBackupStatusView.self)
        else { return false }
        return status.groups.contains { $0.pagesDue > 0 } && status.nodesWithout.isEmpty
            && status.problem.isEmpty && status.nodes.allSatisfy(\.problem.isEmpty)
    }

    /// Returns why a backup command failed, preferably from the operation's outcome in the JSON output, because
    /// standard error then holds only progress messages.
    private static func cause(_ reply: ClusterCalls.Reply) -> String {
        [reply.json, reply.json["data"]].filter { $0["step"] != "done" }
            .compactMap { $0["outcome"].string ?? $0["error"].string }.first { !$0.isEmpty }
            ?? reply.message
    }
}
