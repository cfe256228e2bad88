import KVBase

/// Which clusters have a backup at a location, and when it was last written. This can be read without the encryption
/// key.
public struct BackupContents: Equatable, Sendable {
    public var location: BackupLocation
    /// The ID of the cluster that wrote the metadata backup or, if there is none, of each cluster that wrote data.
    public var clusters: [String]
    /// The time of the newest object, as text for the operator.
    public var lastWrite: String

    public init(_ location: BackupLocation, clusters: [String], lastWrite: String) {
        (self.location, self.clusters, self.lastWrite) = (location, clusters, lastWrite)
    }

    /// Selects the backup to restore among those `found` in and below `source`, limited to the cluster ID `cluster` if
    /// given. Throws unless exactly one matches: it never guesses, because the newest backup may come from a rehearsal
    /// or an abandoned restore.
    public static func choose(
        among found: [BackupContents], cluster: String?, source: BackupLocation
    ) throws(DeployError) -> (location: BackupLocation, cluster: String) {
        let all = found.flatMap { contents in contents.clusters.map { (contents, $0) } }
        let matching = all.filter { cluster == nil || $0.1 == cluster }
        if matching.count == 1 { return (matching[0].0.location, matching[0].1) }
        guard !all.isEmpty else {
            throw DeployError(
                .refused,
                "\(source) holds no backup; --restore-from takes the lost cluster's whole destination, "
                    + "and the hosts must have mounted a directory")
        }
        let problem =
            cluster.map { "holds no single backup of the cluster \($0)" }
            ?? "holds the backups of several clusters"
        throw DeployError(
            .refused,
            "\(source) \(problem); choose one with --cluster ID:"
                + all.map { "\n  \($1)  last written \($0.lastWrite)  \($0.location.path)" }
                .joined()
        )
    }
}
