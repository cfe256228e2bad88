// The inventory's form on a host: JSON in its stored state.

import AdminAPI
import DeployCore
import KVBase
import OperatorClient

extension Inventory {
    var stored: String { JSONValue(encoding: self).encoded(pretty: false) }

    static func copies(on hosts: [String: HostFacts]) throws(DeployError) -> [String: Inventory] {
        var copies: [String: Inventory] = [:]
        for (name, facts) in hosts {
            guard let text = facts.state[stateKey] else { continue }
            guard let json = JSONValue(parsing: Bytes(text.utf8)),
                let copy: Inventory = try? json.decoded()
            else {
                throw DeployError(
                    .refused, host: name,
                    "\(HostPaths.deployment)/state/\(stateKey) is damaged or from a newer kvctl; "
                        + "if you delete it, apply restores it from the other hosts")
            }
            copies[name] = copy
        }
        return copies
    }

    /// Returns a warning if the cluster has hosts that the topology lacks, as an outdated file does.
    public static func omissions(from topology: Topology, _ hosts: [String: HostFacts]) -> String? {
        let current = Inventory(of: topology.name, among: (try? copies(on: hosts)) ?? [:])
        let names = current.hosts(removedFrom: topology).map(\.name)
        guard !names.isEmpty else { return nil }
        return "the file may be outdated: it lacks \(names.joined(separator: ", ")), which this "
            + "command leaves out"
    }

    /// Throws if one of `hosts` was deployed as part of another cluster.
    public static func requireOneCluster(_ topology: Topology, _ hosts: [String: HostFacts])
        throws(DeployError)
    {
        let copies = try copies(on: hosts)
        let current = Inventory(of: topology.name, among: copies)
        if let refusal = current.foreignHosts(in: topology, copies: copies).first {
            throw DeployError(.refused, host: refusal.host, refusal.text)
        }
    }
}
