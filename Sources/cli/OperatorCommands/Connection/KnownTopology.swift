// The topology file of the cluster that a command is connected to.

import DeployCore
import Glibc
import TopologyFile

struct KnownTopology {
    static let flag = Flag.option(
        "topology", "FILE", "the topology file; default: the one last applied, or ./cluster.yaml")

    let topology: Topology
    let path: String

    /// Finds and loads the cluster's topology file. This is the file that `--topology` names, or else the first file
    /// that lists one of the cluster's controllers: a path that `cluster apply` saved in a context, or
    /// `./cluster.yaml`. Returns nil if there is none.
    static func find(_ invocation: Invocation) throws(Failure) -> KnownTopology? {
        if let path = invocation.string(flag.name) {
            do {
                return KnownTopology(topology: try TopologyFile.load(path), path: path)
            } catch {
                throw Failure(.usage, error.description)
            }
        }
        guard !invocation.has("dir"), let contexts = try? Contexts.read(),
            let controllers = try? ClusterAddress.namedControllers(invocation, contexts)
        else { return nil }
        let saved = contexts.contexts.sorted { $0.key < $1.key }.map(\.value)
            .filter { $0.controllers.contains(where: controllers.contains) }.compactMap(\.topology)
        for path in saved + ["cluster.yaml"] {
            guard let topology = try? TopologyFile.load(path),
                topology.controllerAddresses.contains(where: { controllers.contains("\($0)") })
            else { continue }
            return KnownTopology(topology: topology, path: path)
        }
        return nil
    }

    /// Saves the topology file's absolute path in the context `name`, if that context exists. A failure is ignored,
    /// because `--topology` still works.
    static func remember(_ path: String, inContext name: String) {
        guard var contexts = try? Contexts.read(), let saved = contexts.contexts[name],
            let directory = getcwd(nil, 0)
        else { return }
        defer { free(directory) }
        let absolute = path.hasPrefix("/") ? path : "\(String(cString: directory))/\(path)"
        // A pipe, such as /dev/stdin, would be something else for the next command.
        guard saved.topology != absolute, !absolute.hasPrefix("/dev/"),
            !absolute.hasPrefix("/proc/")
        else { return }
        contexts.contexts[name]?.topology = absolute
        try? contexts.write()
    }
}
