// RK008: all daemons of a host are down.

import KVBase

public enum HostCheck {
    /// A daemon that is expected to run.
    public struct Member: Sendable {
        let daemon: Subject
        let address: String
        let isUp: Bool

        /// `address` is the `HOST:PORT` at which others reach it.
        public init(_ daemon: Subject, at address: String, isUp: Bool) {
            (self.daemon, self.address, self.isUp) = (daemon, address, isUp)
        }

        /// The host part of the daemon's address, or nil if the address is invalid, a wildcard or loopback. A cluster
        /// on loopback has only one machine.
        fileprivate var host: String? {
            guard let address = try? SocketAddress.parse(address), !address.isLoopback,
                !address.isEveryInterface
            else { return nil }
            return address.host
        }
    }

    /// Returns one finding for each host with several daemons that `findings` all report as down.
    /// The findings about those daemons remain, as its effects.
    public static func findings(_ members: @autoclosure () -> [Member], given findings: [Finding])
        -> [Finding]
    {
        // For look-up only.
        var outages: [Subject: Finding] = [:]
        for finding in findings
        where [.nodeDown, .routerDown, .controllerMissing].contains(finding.code)
            && !finding.severity.isNotice
        {
            if let subject = finding.identity.subjects.first { outages[subject] = finding }
        }
        guard outages.count > 1 else { return [] }
        // A node that its peers still hear proves that its host runs.
        for finding in findings where finding.code == .nodeUnreachable {
            if let subject = finding.identity.subjects.first { outages[subject] = nil }
        }
        let zones = outages.filter { $0.key.kind == .zone }.map { $0.value.subjects.dropFirst() }
        let hosts = Dictionary(grouping: members()) { $0.host ?? "" }
        return hosts.sorted { $0.key < $1.key }.compactMap { host, members in
            let daemons = members.map(\.daemon)
            let down = members.filter { !$0.isUp }.compactMap { outages[$0.daemon] }
            guard !host.isEmpty, members.count > 1, down.count == members.count else { return nil }
            // A zone that has lost other hosts too is the better explanation.
            let isInLostZone = zones.contains { nodes in
                nodes.contains(where: daemons.contains) && !nodes.allSatisfy(daemons.contains)
            }
            return isInLostZone ? nil : finding(host, daemons, down)
        }
    }

    private static func finding(_ host: String, _ daemons: [Subject], _ down: [Finding]) -> Finding
    {
        // The finding takes the severity of its worst effect, so it changes neither the health state nor the exit
        // codes.
        Finding(
            .hostDown, down.map(\.severity).max() ?? .warning, about: [.host(host)],
            related: daemons,
            text: "host \(host) is down or cut off: no response from "
                + daemons.map(\.name).abbreviated(),
            advice:
                "check its power and network, and start its daemons; if it is gone for good, replace it in the "
                + "topology file and run kvctl cluster apply, with --rejoin HOST if it was reinstalled",
            since: down.compactMap(\.since).max())
    }
}
