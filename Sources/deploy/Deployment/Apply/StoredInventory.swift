// The inventory's form on a host: JSON in its stored state.

import AdminAPI
import DeployCore
import Glibc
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

    /// Returns when the current inventory was stored, in milliseconds since 1970, if release 0.4 stored it. Returns nil
    /// for later inventories, which have a `history`, or if no host can tell. The hosts report the file's age, so their
    /// clocks need not agree with the operator's. The result errs on the early side.
    static func lastChange(of name: String, among copies: [String: Inventory], _ fleet: Fleet)
        -> Int64?
    {
        let current = Inventory(of: name, among: copies)
        guard !current.hasHistory else { return nil }
        let now = Int64(time(nil))
        let ages = fleet.map(copies.filter { $0.value == current }.keys.sorted()) {
            (session) throws(DeployError) in
            try session.require(
                "read the age of the inventory",
                """
                stored=$(stat -c %Y "$RK_STATE"/state/\(stateKey))
                echo $(($(date +%s) - stored))
                """)
        }
        return ages.values.compactMap { try? UInt32($0.get()) }.max()
            .map { (now - Int64($0) - 1) * 1_000 }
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
