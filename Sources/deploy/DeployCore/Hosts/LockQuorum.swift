// When the locks on individual hosts amount to a lock on the cluster.

public enum LockQuorum {
    /// Throws unless the deployment lock is held on a majority of the controller hosts. Any two majorities overlap, so
    /// operators on different sides of a network partition cannot both proceed.
    public static func require(
        controllers: [String], locked: [String], failures: [String: DeployError],
        commands: ClusterCommands = ClusterCommands()
    ) throws(DeployError) {
        let missing = controllers.filter { !locked.contains($0) }
        guard 2 * missing.count >= controllers.count, !missing.isEmpty else { return }
        let causes = missing.compactMap { failures[$0] }
        throw DeployError(
            causes.first?.kind ?? .unreachable,
            "cannot lock the cluster without a majority of its controller hosts"
                + causes.map { "\n  \($0)" }.joined()
                + "\nfor remedies, run: \(commands.line("check"))")
    }
}
