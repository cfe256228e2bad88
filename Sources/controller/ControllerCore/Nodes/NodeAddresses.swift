import KVBase
import ShardCore

/// One daemon's consecutive failures to connect to a node that is connected to the controller.
struct Unreached: Sendable {
    var since: Instant
    var last: Instant
    var by: ConnectionID
}

/// Works out the address at which others reach a node, and tracks reports that they cannot.
enum NodeAddresses {
    /// A report that a node is unreachable expires after this time. A daemon that keeps failing reports more often.
    static let complaintPause = Nanoseconds.seconds(5)
    /// How long a daemon must keep failing to reach a node before the link is reported as broken. This excludes
    /// connections that are still being established.
    static let complaintPatience = Nanoseconds.seconds(3)
    /// The maximum number of daemons whose failures to reach a node are tracked. It keeps the state linear in the size
    /// of the cluster.
    private static let reportersMax = 16

    /// Replaces wildcard addresses in the registration with the host at which the node is seen.
    static func resolvingWildcards(_ registration: NodeRegistration, _ cluster: ClusterRecords)
        -> NodeRegistration
    {
        guard let sighting = registration.origin,
            let listening = try? SocketAddress.parse(registration.rpcAddress)
        else { return registration }
        // A controller learns its own machine's address from remote peers. Until one connects, the
        // previously known address is used.
        let before = knownAddress(of: registration.node, cluster)
        let known = before?.isEveryInterface == false ? before?.host : nil
        let address = listening.reached(at: sighting.host ?? known ?? "127.0.0.1")
        var placed = registration
        placed.rpcAddress = address.description
        placed.adminAddress = SocketAddress.text(registration.adminAddress, reachedAt: address.host)
        return placed
    }

    /// Returns an error if the node registers a new loopback address although other nodes run on other machines.
    static func unreachability(of registration: NodeRegistration, _ cluster: ClusterRecords)
        -> DatabaseError?
    {
        let before = knownAddress(of: registration.node, cluster)
        guard let sighting = registration.origin,
            let address = try? SocketAddress.parse(registration.rpcAddress), address.isLoopback,
            // An address that is already stored has worked so far.
            address != before
        else { return nil }
        let elsewhere = cluster.nodes.elements.first { other in
            guard other.record.id != registration.node else { return false }
            if let machine = other.machine { return machine != sighting.machine }
            // Not seen yet since this controller began.
            guard let before, let theirs = knownAddress(of: other.record.id, cluster) else {
                return false
            }
            return !theirs.isLoopback && !theirs.isEveryInterface && theirs.host != before.host
        }
        guard let elsewhere else { return nil }
        return DatabaseError(
            .invalidRequest,
            "node \(registration.name) is at \(address), which is reachable only from its "
                + "own machine, and \(elsewhere.record.name) is on another one; listen on an "
                + "external address: listen.rpc = :\(address.port)")
    }

    /// Returns an error if the node listens on IPv4 only, but connects to the controller over IPv6.
    static func wrongFamily(of request: NodeRegistration) -> DatabaseError? {
        guard let address = try? SocketAddress.parse(request.rpcAddress), address.host == "0.0.0.0",
            let host = request.origin?.host, host.contains(":")
        else { return nil }
        return DatabaseError(
            .invalidRequest,
            "node \(request.name) listens on IPv4 only, and is seen at \(host); listen on IPv4 "
                + "and IPv6, or set its advertised address: listen.rpc = :\(address.port), "
                + "announce.rpc")
    }

    private static func knownAddress(of node: NodeID, _ cluster: ClusterRecords) -> SocketAddress? {
        cluster.nodes[node].flatMap { try? SocketAddress.parse($0.record.rpcAddress) }
    }

    // MARK: Complaints

    static func recordUnreached(
        _ id: NodeID, by reporter: ConnectionID, _ cluster: inout ClusterRecords
    ) {
        let now = cluster.now
        cluster.nodes.update(id) { node in
            guard node.connection != nil else { return }
            node.unreached.removeAll { now - $0.last >= complaintPause }
            if let index = node.unreached.firstIndex(where: { $0.by == reporter }) {
                node.unreached[index].last = now
            } else if node.unreached.count < reportersMax {
                node.unreached.append(Unreached(since: now, last: now, by: reporter))
            }
        }
    }
}

extension ClusterRecords {
    /// Connected nodes that another daemon keeps failing to reach, each with that daemon's connection.
    public func brokenLinks(now: Instant) -> [(from: ConnectionID, to: Node)] {
        nodes.elements.filter { $0.connection != nil && !$0.unreached.isEmpty }.flatMap { node in
            node.unreached.filter {
                now - $0.last < NodeAddresses.complaintPause
                    && $0.last - $0.since >= NodeAddresses.complaintPatience
            }.map { (from: $0.by, to: node.record) }
        }
    }

    /// Returns the connected nodes that another daemon keeps failing to reach. `by` is the name of the reporting node,
    /// or nil for a router.
    public func unreachedNodes(now: Instant) -> [(node: Node, by: String?)] {
        brokenLinks(now: now).map { link in
            (link.to, nodes.id(on: link.from).flatMap { nodes[$0]?.record.name })
        }
    }
}
