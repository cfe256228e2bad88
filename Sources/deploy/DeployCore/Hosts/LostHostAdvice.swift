// What to do about a host of a topology file that is down.

import KVBase

public struct LostHostAdvice: Sendable {
    private let topology: Topology
    private let path: String
    private let down: Set<String>

    /// `path` is the path of the topology file, and `down` has the names of the daemons that do not respond.
    public init(_ topology: Topology, path: String, down: Set<String>) {
        (self.topology, self.path, self.down) = (topology, path, down)
    }

    /// Returns the advice for the host of `daemon`. Returns nil if the file does not have that daemon, or if another
    /// daemon of its host responds, because the host is then not lost.
    public func text(forHostOf daemon: String) -> String? {
        guard let host = topology.hosts.first(where: { $0.daemons.contains { $0.name == daemon } }),
            host.daemons.allSatisfy({ down.contains($0.name) })
        else { return nil }
        return "if \(host.name) was reinstalled or has lost its disks: "
            + Shell.kvctl("cluster apply", path, flags: ["--rejoin", host.name])
            + "; if it is gone for good, replace it in the file by a host with another name, and run: "
            + Shell.kvctl("cluster apply", path, flags: ["--remove", "hosts"])
    }
}
