// Finds values of a topology file that are valid alone but contradict each other.
import DeployCore
import KVBase

struct ConsistencyCheck {
    let reader: FieldReader
    let topology: Topology
    /// The top-level fields, which supply the line numbers of problems.
    let sections: [String: Field]

    /// Reports all contradictions to `reader`. `hosts` must be in the order of the file.
    func run(_ hosts: [(host: Topology.Host, line: Int)]) {
        // After another mistake, something may be absent only because it could not be read.
        if reader.problems.isEmpty { checkCompleteness(hosts) }
        checkControllers()
        var lines: [String: Int] = [:]
        for (host, line) in hosts {
            let claims =
                [
                    ("host name", host.name), ("address", host.address),
                    ("ssh destination", host.ssh),
                ]
                + host.daemons.map { ("\($0.role.rawValue) name", $0.name) }
            for (noun, value) in claims where !value.isEmpty {
                guard let first = lines.updateValue(line, forKey: "\(noun) \(value.lowercased())")
                else { continue }
                reader.report(
                    .duplicate, line: line,
                    "the \(noun) \"\(value)\" is already used in line \(first)")
                // By default the later values derive from the earlier ones, so report only a host's first duplicate.
                break
            }
            for conflict in addressConflicts(on: host) + pathConflicts(on: host) {
                reader.report(.conflict, line: line, "\(host.name): \(conflict)")
            }
        }
    }

    private func checkCompleteness(_ hosts: [(host: Topology.Host, line: Int)]) {
        for role in [DaemonRole.node, .router]
        where topology.daemons(role).allSatisfy(\.daemon.isSpare) {
            report(
                .missing, "hosts",
                "no host runs a \(role == .node ? "node that is not a spare" : "router")")
        }
        for (host, line) in hosts where topology.ports(of: host).isEmpty {
            reader.report(
                .missing, line: line, "\(host.name) runs nothing; give it a role or remove it")
        }
        guard let prometheus = topology.prometheus, prometheus.token == nil else { return }
        let closed = topology.hosts.flatMap(\.daemons).first { daemon in
            daemon.settings["admin.open"].map { !$0.isEmpty && !$0.contains("metrics") } ?? false
        }
        if let closed {
            report(
                .missing, "prometheus",
                "`token` is required, because admin.open of \(closed.name) omits metrics")
        }
    }

    private func checkControllers() {
        let controllers = topology.daemons(.controller).map(\.daemon)
        let count = reader.elements(sections["controllers"], max: .max).count
        if ![1, 3, 5].contains(count), !controllers.contains(where: \.usesEtcd) {
            report(.invalid, "controllers", "list 1, 3 or 5 hosts, not \(count)")
        }
        if controllers.contains(where: { $0.settings["security.mode"]?.lowercased() == "local" }) {
            report(.invalid, "controllers", "security.mode must be require or open in this file")
        }
        for name in ["security.mode", "metadata"]
        where Set(controllers.map { $0.settings[name] }).count > 1 {
            report(
                .conflict, "controllers",
                "\(name) must be the same for all; set it in the top-level `settings`")
        }
    }

    private func addressConflicts(on host: Topology.Host) -> [String] {
        var units: [UInt16: String] = [:]
        var conflicts = topology.ports(of: host).compactMap { use in
            units.updateValue(use.unit, forKey: use.port).map {
                "\($0) and \(use.unit) both use port \(use.port)"
            }
        }
        if topology.hosts.count > 1, SocketAddress(host: host.address, port: 0).isLoopback {
            conflicts.append("other hosts cannot reach the loopback address \(host.address)")
        } else if let proxy = topology.haproxy, proxy.host != host.name, let router = host.router,
            host.address(of: router).isLoopback
        {
            conflicts.append(
                "HAProxy cannot reach a router whose listen.resp is a loopback address")
        }
        return conflicts
    }

    private func pathConflicts(on host: Topology.Host) -> [String] {
        if let node = host.nodes.first(where: { ["controller", "router"].contains($0.name) }) {
            return ["a node cannot be named \(node.name), since \(node.settingsPath) is taken"]
        }
        let others = [host.router?.stateDirectory, topology.backup?.directory].compactMap(\.self)
        // Sorting puts a directory right before those within it.
        let paths = (host.daemons.flatMap(\.disks) + others)
            .map { "/" + $0.split(separator: "/").joined(separator: "/") + "/" }.sorted()
        return zip(paths, paths.dropFirst()).filter { $1.hasPrefix($0) }.map {
            "the directories \($0.dropLast()) and \($1.dropLast()) overlap"
        }
    }

    private func report(_ kind: Problem.Kind, _ key: String, _ message: String) {
        if let field = sections[key] { reader.report(kind, field, message) }
    }
}
