import KVBase

/// Writes the `kvctl cluster` commands that messages suggest. They repeat the operator's topology file and SSH flags,
/// since they would otherwise act on cluster.yaml, which may describe another cluster.
public struct ClusterCommands: Equatable, Sendable {
    private let file: String?
    private let sshFlags: [String]

    /// `file` is nil if the operator has named no topology file.
    public init(file: String? = nil, sshFlags: [String] = []) {
        self.file = file
        self.sshFlags = sshFlags
    }

    /// Returns the shell-quoted command line of `kvctl cluster VERB` with `flags`.
    public func line(_ verb: String, flags: [String] = []) -> String {
        var words = ["cluster", verb]
        if let file { words.append(file) }
        return Shell.kvctl(words: words, flags: flags + sshFlags)
    }
}
