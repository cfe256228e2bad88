// Gathers the observations for `kvctl cluster check`, and for `apply` before it changes anything.

import DeployCore
import KVBase

public struct Preflight {
    private let topology: Topology
    private let fleet: Fleet
    private var seen = CheckObservations()

    private init(_ topology: Topology, _ fleet: Fleet) {
        self.topology = topology
        self.fleet = fleet
    }

    /// Checks all hosts, the backup destination and the secrets against the topology.
    public static func run(_ topology: Topology, _ fleet: Fleet, reader: any BackupReader)
        -> CheckReport
    {
        run(topology, fleet, facts: [:], secretProblems: OperatorSecrets.problems(in: topology)) {
            examineBackup(topology, fleet, reader, facts: $0)
        }
    }

    /// Checks all hosts and the backup destination. `facts` has the hosts that were already inspected with
    /// `HostQuery(topology, host)`, which are not inspected again. `examineBackup` gets the facts of all hosts that
    /// responded.
    static func run(
        _ topology: Topology, _ fleet: Fleet, facts: [String: HostFacts],
        secretProblems: [String: String] = [:],
        examineBackup: ([String: HostFacts]) -> BackupObservations?
    ) -> CheckReport {
        var preflight = Preflight(topology, fleet)
        preflight.seen.secretProblems = secretProblems
        // The port test must not take a port from a daemon that another command is about to start.
        do {
            try fleet.lockReachableHosts(command: "check")
        } catch {
            preflight.seen.lockError = error
        }
        preflight.examineHosts(known: facts)
        preflight.examinePackages()
        if preflight.seen.lockError == nil {
            preflight.testConnections()
            preflight.seen.backup = examineBackup(preflight.seen.facts)
        }
        return CheckReport(topology, preflight.seen)
    }

    private static func examineBackup(
        _ file: Topology, _ fleet: Fleet, _ reader: any BackupReader, facts: [String: HostFacts]
    ) -> BackupObservations? {
        guard let backup = file.backup else { return nil }
        let inventory = Inventory(of: file.name, among: (try? Inventory.copies(on: facts)) ?? [:])
        var topology = file
        topology.divertBackup(after: inventory.restore)
        var owner = BackupObservations.Owner(clusterID: inventory.clusterID, topology, facts)
        // A cluster that was installed by hand has no inventory.
        if owner == .unknown, let cluster = try? ClusterCalls(topology, fleet).members() {
            owner = .cluster(cluster.id)
        }
        do throws(DeployError) {
            var credentials: Bytes?
            if let source = backup.credentials {
                credentials = try OperatorSecrets.read(source, key: OperatorSecrets.credentialsKey)
            }
            return BackupProbe(
                topology: topology, fleet: fleet, reader: reader, credentials: credentials
            ).run(owner: owner)
        } catch {
            var seen = BackupObservations(BackupLocation(backup.destination), owner: owner)
            seen.readFailure = error.message
            return seen
        }
    }

    private mutating func examineHosts(known: [String: HostFacts]) {
        seen.facts = onEachHost("inspecting") { [topology] (host, probes) throws(DeployError) in
            if let facts = known[host.name] { return facts }
            return try probes.session.facts(HostQuery(topology, host))
        }
        seen.clocks = onEachHost("reading the clock") { (_, probes) throws(DeployError) in
            try probes.clock()
        }
        seen.syncs = onEachHost("measuring fsync") { (host, probes) throws(DeployError) in
            var syncs: [String: SyncProbe] = [:]
            for path in host.daemons.flatMap(\.disks) { syncs[path] = try probes.sync(in: path) }
            return syncs
        }
    }

    private mutating func examinePackages() {
        let packages = Result { () throws(DeployError) in try PackageSet(topology.packages) }
        if case .failure(let error) = packages { seen.packageSourceProblem = error.message }
        for host in topology.hosts {
            guard let system = seen.facts[host.name]?.system else { continue }
            do throws(DeployError) {
                try packages.get().require(topology.desired(host).packages, on: system)
                if try packages.get().usesCommonFiles(on: system) {
                    seen.commonPackageUsers.append(host.name)
                }
            } catch {
                seen.packageProblems[host.name] = error.message
            }
        }
    }

    private mutating func testConnections() {
        let planned = NetworkChecks.endpoints(topology, facts: seen.facts)
        seen.listenFailures = onEachHost("opening ports") { (host, probes) throws(DeployError) in
            try probes.listen(
                on: planned.filter { $0.host == host.name }.compactMap(\.temporaryListener))
        }
        let ready = planned.filter { seen.listenFailures[$0.host]?.isEmpty == true }
        seen.blocked = onEachHost("testing connections") { (host, probes) throws(DeployError) in
            try probes.blocked(among: ready.filter { $0.clients.contains(host.name) })
        }
        _ = onEachHost("closing ports") { (_, probes) throws(DeployError) in
            try probes.stopListening()
        }
    }

    /// Runs `body` on all hosts in parallel, and returns the results by host name. A host's first error is recorded,
    /// and that host is skipped from then on.
    private mutating func onEachHost<Value: Sendable>(
        _ title: String,
        _ body: @escaping @Sendable (Topology.Host, HostProbes) throws(DeployError) -> Value
    ) -> [String: Value] {
        let names = topology.hosts.map(\.name).filter { seen.errors[$0] == nil }
        let results = fleet.map(names) {
            [topology, fleet] (session) throws(DeployError) -> Value? in
            guard let host = topology.host(named: session.name) else { return nil }
            return try fleet.progress.activity(host.name, title) { () throws(DeployError) in
                try body(host, HostProbes(session: session))
            }
        }
        var values: [String: Value] = [:]
        for (name, result) in results {
            switch result {
            case .success(let value): values[name] = value
            case .failure(let error): seen.errors[name] = error
            }
        }
        return values
    }
}
