// Whether the daemons' ports are free, and reachable from the hosts that need them.

import KVBase

/// A port to test from other hosts.
public struct Endpoint: Hashable, Sendable {
    public let host: String
    /// The address to which the other hosts connect.
    public let address: SocketAddress
    /// The address on which the test must open a temporary listener, or nil if the daemon itself is listening already.
    public let temporaryListener: SocketAddress?
    /// The names of the other hosts that must be able to connect to this port.
    public let clients: [String]
    /// Whether the cluster cannot work unless the port is reachable.
    let isEssential: Bool
}

public enum NetworkChecks {
    /// Returns the ports whose reachability is to be tested. It omits ports that another program holds or a starting
    /// daemon is about to bind, and the socket of a stopped router, which a connection would start.
    public static func endpoints(_ topology: Topology, facts: [String: HostFacts]) -> [Endpoint] {
        let ofDaemons = DaemonRole.allCases.flatMap(topology.daemons).flatMap { host, daemon in
            Topology.Daemon.Port.allCases.compactMap { port -> Endpoint? in
                guard let facts = facts[host.name],
                    let listen = host.listenAddress(of: daemon, port)
                else { return nil }
                let holders = facts.listeners.filter { $0.conflicts(with: listen) }
                let isStopped = ["inactive", "failed", nil].contains(
                    facts.units[daemon.unit]?.activeState)
                guard
                    holders.isEmpty
                        ? isStopped
                        : !isStopped && holders.allSatisfy({ $0.belongs(to: daemon.unit) })
                else { return nil }
                let isEssential = port == .main && daemon.role != .router
                let clients = topology.hosts.filter { client in
                    if isEssential { return !client.daemons.isEmpty }
                    if listen.isLoopback { return false }
                    if daemon.role == .router, client.name == topology.haproxy?.host { return true }
                    let sendsHeartbeats =
                        daemon.role == .controller && client.name == topology.alertmanager?.host
                    return port == .admin
                        && (client.controller != nil || client.name == topology.prometheus?.host
                            || sendsHeartbeats)
                }
                return Endpoint(
                    host: host.name, address: host.address(of: daemon, port),
                    temporaryListener: holders.isEmpty ? listen : nil,
                    clients: clients.map(\.name).filter { $0 != host.name },
                    isEssential: isEssential)
            }
        }
        return ofDaemons + [alertmanager(topology, facts: facts)].compactMap(\.self)
    }

    /// Returns Alertmanager's port if Prometheus connects to it from another host.
    private static func alertmanager(_ topology: Topology, facts: [String: HostFacts]) -> Endpoint?
    {
        guard let address = topology.alertmanagerAddress, let client = topology.prometheus?.host,
            let host = topology.alertmanager.flatMap({ topology.host(named: $0.host) }),
            host.name != client, let facts = facts[host.name]
        else { return nil }
        let (listen, unit) = (host.listenAddress(port: address.port), Topology.Alertmanager.unit)
        let holders = facts.listeners.filter { $0.conflicts(with: listen) }
        let isStarting = holders.isEmpty && ManagedService(unit: unit).isStarted(on: facts)
        guard !isStarting, holders.allSatisfy({ $0.belongs(to: unit) }) else { return nil }
        return Endpoint(
            host: host.name, address: address, temporaryListener: holders.isEmpty ? listen : nil,
            clients: [client], isEssential: false)
    }

    static func findings(_ topology: Topology, _ seen: CheckObservations) -> [CheckFinding] {
        if let error = seen.lockError {
            return [
                CheckFinding(
                    error.kind == .locked ? .warning : .failure, .incomplete, host: error.host,
                    "ports were not checked: \(error.message)", remedy: "check again later")
            ]
        }
        return topology.hosts.flatMap { host -> [CheckFinding] in
            guard let facts = seen.facts[host.name] else { return [] }
            let unbound = seen.listenFailures[host.name]?.min { $0.key.port < $1.key.port }.map {
                CheckFinding(
                    .failure, .address, host: host.name, "cannot listen on \($0.key): \($0.value)",
                    remedy: "set `address` to an address of this host, as `hostname -I` lists them")
            }
            return occupied(topology, host, facts)
                + [unbound, blocked(host, seen)].compactMap { $0 }
        }
    }

    private static func occupied(_ topology: Topology, _ host: Topology.Host, _ facts: HostFacts)
        -> [CheckFinding]
    {
        let addresses = host.daemons.flatMap { daemon in
            Topology.Daemon.Port.allCases.compactMap { host.listenAddress(of: daemon, $0) }
        }
        return topology.desired(host).ports.compactMap { wanted in
            let address =
                addresses.first { $0.port == wanted.port }
                ?? SocketAddress(host: "::", port: wanted.port)
            let holder = facts.listeners.first {
                $0.conflicts(with: address) && !$0.belongs(to: wanted.unit)
            }
            guard let holder else { return nil }
            let name =
                (holder.process.isEmpty ? "another program" : holder.process)
                + (holder.unit.isEmpty ? "" : " (in \(holder.unit))")
            return CheckFinding(
                .failure, .portInUse, host: host.name,
                "\(name) listens on port \(wanted.port), which \(wanted.unit) needs",
                remedy: "stop that program, or choose another port in the topology file")
        }
    }

    /// Returns one finding for all of the host's unreachable ports, or nil: one firewall usually blocks many of them.
    private static func blocked(_ host: Topology.Host, _ seen: CheckObservations) -> CheckFinding? {
        let byClient = seen.blocked.mapValues { $0.filter { $0.host == host.name } }
            .filter { !$0.value.isEmpty }
        // A host whose SSH session failed has lost its temporary listeners, so its ports only seem blocked.
        guard !byClient.isEmpty, seen.errors[host.name] == nil else { return nil }
        let endpoints = byClient.values.joined()
        let addresses = Set(endpoints.map(\.address.description)).sorted().joined(separator: ", ")
        return CheckFinding(
            endpoints.contains(where: \.isEssential) ? .failure : .warning, .portBlocked,
            host: host.name,
            "\(byClient.keys.sorted().joined(separator: ", ")) cannot reach this host at \(addresses)",
            remedy:
                "allow these TCP connections in the firewalls, and check that `address` leads to this host"
        )
    }
}

extension ListenerFacts {
    /// Returns whether the listener belongs to the service `wanted` or to its socket unit.
    fileprivate func belongs(to wanted: String) -> Bool {
        unit.split(separator: ".").dropLast() == wanted.split(separator: ".").dropLast()
    }

    /// Returns whether this listener would prevent binding the address `wanted`. A host name is assumed to resolve to
    /// any address except loopback.
    fileprivate func conflicts(with wanted: SocketAddress) -> Bool {
        guard address.port == wanted.port else { return false }
        if address.isEveryInterface || wanted.isEveryInterface { return true }
        let isIPv4 = wanted.host.allSatisfy { $0.isNumber || $0 == "." }
        return isIPv4 ? address.host == wanted.host : address.isLoopback == wanted.isLoopback
    }
}
