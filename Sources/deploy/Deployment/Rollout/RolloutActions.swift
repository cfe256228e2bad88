// Carries out the actions of a rollout on real hosts.

import DeployCore
import KVBase

struct RolloutActions: Sendable {
    let topology: Topology
    let fleet: Fleet
    let calls: ClusterCalls
    let request: RolloutRequest
    /// The hosts' facts as they were when the plan was made.
    let hosts: [String: HostFacts]

    func run(_ action: Rollout.Action) -> RolloutObservation {
        do throws(DeployError) {
            switch action {
            case .observe(let probe): return try observe(probe)
            case .perform(let operation): try perform(operation)
            }
            return RolloutObservation()
        } catch {
            return RolloutObservation(failure: error)
        }
    }

    private func perform(_ operation: RolloutOperation) throws(DeployError) {
        switch operation {
        case .setState(let host, let key, let value):
            try fleet.session(host).setState(key, value)
        case .install(let names):
            guard let build = request.build else { return }
            try fleet.all(names) { (session) throws(DeployError) in
                try fleet.progress.step(session.name, "installing \(build.version)") {
                    () throws(DeployError) in
                    try PackageStore(session).install(
                        topology.packageNames(on: hosts[session.name]), of: build)
                    // The alert rules are part of the packages.
                    if session.name == topology.prometheus?.host {
                        _ = try session.run(
                            "systemctl try-reload-or-restart \(Topology.Prometheus.unit)")
                    }
                }
            }
        case .checkSettings(let target):
            try fleet.session(target.host).checkSettings(of: target.daemon)
        case .beginMaintenance(let node):
            try calls.call(
                "node maintenance", [node.name],
                flags: ["--for", "\(request.maintenanceTime.wholeSeconds)s"])
        case .endMaintenance(let node):
            try calls.call("node maintenance", [node.name], flags: ["--end"])
        case .transferLeader(let group, let node):
            try calls.call("group transfer-leader", ["\(group)", node.name])
        case .reboot(let names):
            try fleet.all(names) { (session) throws(DeployError) in try session.reboot() }
        case .start(let host, let units):
            try fleet.session(host).systemctl(
                .start, units, timeout: max(request.timeout, .seconds(180)))
        case .restart(let targets):
            try fleet.all(Set(targets.map(\.host)).sorted()) { (session) throws(DeployError) in
                try restart(targets.filter { $0.host == session.name }.map(\.daemon), on: session)
            }
        }
    }

    /// Restarts the daemons' units on one host. A router behind a load balancer drains its connections when it stops.
    private func restart(_ daemons: [Topology.Daemon], on session: HostSession) throws(DeployError)
    {
        let facts = hosts[session.name]
        let needsSocket = daemons.contains {
            facts?.state[$0.restartMarker] == Topology.Daemon.socketRestart
        }
        try fleet.progress.step(
            session.name, "restarting " + daemons.map(\.name).joined(separator: ", ")
        ) {
            () throws(DeployError) in
            if facts?.units.values.contains(where: \.needsDaemonReload) == true {
                try session.reloadSystemd()
            }
            try session.systemctl(
                .restart, (needsSocket ? ["kvrouter.socket"] : []) + daemons.map(\.unit),
                timeout: max(request.timeout, .seconds(180)))
        }
    }

    private func observe(_ probe: Rollout.Probe) throws(DeployError) -> RolloutObservation {
        var seen = RolloutObservation()
        if case .boot(let name) = probe,
            let target = topology.sshTargets.first(where: { $0.name == name })
        {
            do throws(DeployError) {
                seen.bootID = try fleet.reconnect(target).bootID()
            } catch {
                throw DeployError(error.kind, host: name, "it is not back yet: \(error.message)")
            }
            return seen
        }
        do throws(DeployError) {
            seen.cluster = try calls.facts()
        } catch {
            // A restarting controller can cause the other errors.
            if [.unreachable, .incompatible].contains(error.kind) { throw error }
        }
        let addresses = seen.cluster?.adminAddresses ?? [:]
        switch probe {
        case .cluster, .boot: break
        case .daemons(let targets):
            for target in targets
            where try units(on: target.host)[target.daemon.unit]?.isActive == true {
                seen.running.append(target)
            }
        case .health(let host):
            seen.health = calls.health(of: addresses[.router] ?? [:])
            if let host { seen.units = try units(on: host) }
        case .recovery(let target):
            if target.role == .router {
                seen.isRouterReady = addresses[.router]?[target.name].flatMap(calls.isReady)
            } else if target.role == .node {
                let leaders = Set(seen.cluster?.groups(on: target.name).compactMap(\.leader) ?? [])
                // The leaders first, so that a node that keeps up has passed their positions.
                for node in leaders.subtracting([target.name]).sorted() + [target.name] {
                    seen.positions[node] = addresses[.node]?[node].flatMap(calls.positions)
                }
            }
            seen.units = try units(on: target.host)
        }
        return seen
    }

    private func units(on host: String) throws(DeployError) -> [String: UnitFacts] {
        let names = topology.host(named: host)?.daemons.map(\.unit) ?? []
        return try fleet.session(host).units(names).filter { names.contains($0.key) }
    }
}
