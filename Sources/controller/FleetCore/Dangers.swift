import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    /// The most node failures, and the most zone failures, that `dangers` reports.
    private static let dangersMax = 3

    /// The additional failures that would cost the most groups their majority. It lists failures of single nodes or, if
    /// no single node suffices, of pairs of nodes, followed by failures of whole zones.
    var dangers: [Forecast.Danger] {
        let live = model.groups.elements.compactMap {
            group -> (id: GroupID, nodes: [NodeID], spare: Int)? in
            let nodes = group.voters.map(\.node).filter(model.isLive)
            let spare = nodes.count - (group.voters.count / 2 + 1)
            return controller.groups[group.id] != nil && spare >= 0 ? (group.id, nodes, spare) : nil
        }
        var single = SortedRecords<NodeID, [GroupID]>()
        for group in live where group.spare == 0 {
            for node in group.nodes { single.set((single[node] ?? []) + [group.id], for: node) }
        }
        var dangers: [Forecast.Danger] = []
        for node in nodes.map(\.id).sorted() {
            guard let stopped = single[node] else { continue }
            dangers.append(danger([node], stopped))
        }
        if dangers.isEmpty { dangers = pairs(live.filter { $0.spare == 1 }) }
        dangers = Self.worst(dangers)
        let zones = Set(nodes.filter { $0.isRunning }.map(\.zone)).filter { !$0.isEmpty }.sorted()
        guard zones.count > 1 else { return dangers }
        let inZones = zones.compactMap { zone -> Forecast.Danger? in
            let stopped = live.filter { group in
                group.nodes.count { controller.nodes[$0]?.record.zone == zone } > group.spare
            }
            guard !stopped.isEmpty else { return nil }
            return Forecast.Danger(zone: zone, nodes: [], groups: stopped.map(\.id.rawValue))
        }
        return dangers + Self.worst(inZones)
    }

    private func pairs(
        _ groups: [(id: GroupID, nodes: [NodeID], spare: Int)]
    ) -> [Forecast.Danger] {
        var pairs: [(one: NodeID, other: NodeID, group: GroupID)] = []
        for group in groups {
            let nodes = group.nodes.sorted()
            for (index, one) in nodes.enumerated() {
                for other in nodes[(index + 1)...] { pairs.append((one, other, group.id)) }
            }
        }
        pairs.sort { ($0.one, $0.other, $0.group) < ($1.one, $1.other, $1.group) }
        var dangers: [Forecast.Danger] = []
        var last: (NodeID, NodeID)?
        for pair in pairs {
            if let last, last == (pair.one, pair.other) {
                dangers[dangers.count - 1].groups.append(pair.group.rawValue)
            } else {
                dangers.append(danger([pair.one, pair.other], [pair.group]))
                last = (pair.one, pair.other)
            }
        }
        return dangers
    }

    private func danger(_ nodes: [NodeID], _ groups: [GroupID]) -> Forecast.Danger {
        Forecast.Danger(
            zone: nil, nodes: nodes.map { controller.nodes[$0]?.record.name ?? "\($0)" },
            groups: groups.map(\.rawValue))
    }

    /// Returns up to `dangersMax` dangers, those that make the most groups unavailable first. Ties keep their order.
    private static func worst(_ dangers: [Forecast.Danger]) -> [Forecast.Danger] {
        let order = dangers.indices.sorted {
            (dangers[$1].groups.count, $0) < (dangers[$0].groups.count, $1)
        }
        return order.prefix(dangersMax).map { dangers[$0] }
    }
}
