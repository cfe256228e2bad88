// RK026: running daemons cannot reach each other.

import KVBase

public enum PartitionCheck {
    /// A node or router keeps failing to connect to a node.
    public struct BrokenLink: Sendable {
        let source: Subject
        let target: Subject
        let address: String
        /// The time since the target's last heartbeat.
        let silence: Nanoseconds

        public init(
            from source: Subject, toNode name: String, address: String, silence: Nanoseconds
        ) {
            self.source = source
            target = .node(name)
            self.address = address
            self.silence = silence
        }
    }

    /// A node without heartbeats for this long is down rather than partitioned.
    private static let silenceMax = Nanoseconds.seconds(2)

    /// Returns the findings for broken links. Each link is attributed to the end that has lost more peers, so an
    /// isolated daemon gets a single finding. Links to nodes that are down are ignored.
    public static func findings(_ reported: [BrokenLink]) -> [Finding] {
        let links = reported.filter { $0.silence < silenceMax }
        var lost: [Subject: Set<Subject>] = [:]
        for link in links {
            lost[link.source, default: []].insert(link.target)
            lost[link.target, default: []].insert(link.source)
        }
        let targets = Set(links.map(\.target))
        func rank(_ end: Subject) -> (Int, Int, String, String) {
            (-(lost[end]?.count ?? 0), targets.contains(end) ? 0 : 1, end.name, end.kind.rawValue)
        }
        return Dictionary(grouping: links) {
            rank($0.source) < rank($0.target) ? $0.source : $0.target
        }
        .sorted { rank($0.key) < rank($1.key) }.map { finding(about: $0.key, $0.value) }
    }

    /// Returns the finding for a node that sends no heartbeats, but responds to the leaders of its groups.
    public static func finding(node: String, cutOffFrom controller: String) -> Finding {
        Finding(
            .nodeUnreachable, .warning, about: [.node(node), .controller(controller)],
            text:
                "\(node) cannot reach the active controller, \(controller), but responds to other nodes",
            advice: "check the network between the two, and the controllers setting of \(node)")
    }

    private static func finding(about daemon: Subject, _ links: [BrokenLink]) -> Finding {
        let inbound = links.filter { $0.target == daemon }.sorted {
            $0.source.name < $1.source.name
        }
        let outbound = links.filter { $0.source == daemon }.sorted {
            $0.target.name < $1.target.name
        }
        var parts: [String] = []
        var advice = "check firewalls and routes on the machine of \(daemon.name)"
        if let address = inbound.first?.address {
            parts.append(
                "\(inbound.map(\.source.name).abbreviated()) cannot reach \(daemon.name) at \(address)"
            )
            advice = Self.advice(toReach: daemon.name, at: address)
        }
        if !outbound.isEmpty {
            let targets = outbound.map { "\($0.target.name) at \($0.address)" }
            parts.append("\(daemon.name) cannot reach \(targets.abbreviated(to: 3))")
        }
        // A remote router cannot reach any node that listens on loopback.
        if inbound.isEmpty, let link = outbound.first(where: { loopbackPort($0.address) != nil }) {
            advice = Self.advice(toReach: link.target.name, at: link.address)
        }
        return Finding(
            .nodeUnreachable, .warning, about: [daemon],
            related: inbound.map(\.source) + outbound.map(\.target),
            text: parts.joined(separator: "; "), advice: advice)
    }

    private static func advice(toReach node: String, at address: String) -> String {
        loopbackPort(address).map {
            "that is a loopback address: set listen.rpc = :\($0) in the settings of \(node)"
        }
            ?? "check firewalls; if \(node) is behind NAT or in a container: set announce.rpc in its settings"
    }

    private static func loopbackPort(_ text: String) -> Int? {
        guard let address = try? SocketAddress.parse(text), address.isLoopback else { return nil }
        return Int(address.port)
    }
}
