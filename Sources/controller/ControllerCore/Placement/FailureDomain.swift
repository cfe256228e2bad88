import KVBase
import ShardCore

/// A set of nodes that can fail at once.
public struct FailureDomain: Hashable, Sendable {
    public enum Kind: String, CaseIterable, Sendable {
        case zone, host
    }

    public var kind: Kind
    public var name: String

    public var description: String { "\(kind.rawValue) \(name)" }
}

/// The zone and host in which a node runs. An empty name means unknown, and counts as shared with no other node.
struct Location: Hashable, Sendable {
    var zone = ""
    var host = ""

    /// The weight of a shared zone. It exceeds the size of a group, so one shared zone outweighs
    /// any number of shared hosts.
    private static let zoneWeight = 16

    func domain(_ kind: FailureDomain.Kind) -> FailureDomain? {
        let name = kind == .zone ? zone : host
        return name.isEmpty ? nil : FailureDomain(kind: kind, name: name)
    }

    /// Scores the zones and hosts that a replica here shares with replicas at `others`, with 0 for none. The score is
    /// symmetric, so a move that lowers it lowers the total of the group, and such moves cannot form a cycle.
    func overlap(with others: [Location]) -> Int {
        others.reduce(0) { sum, other in
            let sharesHost = !host.isEmpty && host == other.host
            // A host is in some zone, even if its nodes name none.
            let sharesZone = zone == other.zone && (sharesHost || !zone.isEmpty)
            return sum + (sharesZone ? Self.zoneWeight : 0) + (sharesHost ? 1 : 0)
        }
    }
}

extension Location {
    /// Returns the largest reduction in the group's `overlap` score that a replica at this location achieves by
    /// replacing one of the replicas at `members`.
    func overlapRemoved(among members: [Location]) -> Int {
        members.indices.map { index in
            var others = members
            let old = others.remove(at: index)
            return old.overlap(with: others) - overlap(with: others)
        }.max() ?? 0
    }

    /// Creates a node's location. The host comes from the stored address, so that it is known for a node that is down,
    /// and to a new controller. A loopback address gives no host, because such a cluster has only one machine.
    init(of node: Node) {
        self.init(zone: node.zone)
        if let address = try? SocketAddress.parse(node.rpcAddress), !address.isLoopback,
            !address.isEveryInterface
        {
            host = address.host
        }
    }
}
