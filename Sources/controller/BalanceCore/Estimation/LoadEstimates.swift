// The smoothed loads of all groups and nodes, kept right across leader changes and shard moves.

import KVBase

struct LoadEstimates: Sendable {
    /// How long the nodes' load reports take to reflect a change, such as a new leader.
    static let lag = Nanoseconds.seconds(12)
    /// How long load reports take to show a moved shard's full rate in its new group.
    private static let handoverLag = Nanoseconds.seconds(3)
    private static let windowMax = 180

    private struct Entry: Sendable {
        var average = LoadAverage()
        var leader: NodeID?
    }

    private var entries: [GroupID: Entry] = [:]
    private var cpus: [NodeID: CPUAverage] = [:]
    /// The number of samples in each group's long-term mean load. All groups use the same number, so that the means of
    /// groups with simultaneous bursts stay in proportion.
    private var window = 0

    subscript(group: GroupID) -> LoadAverage { entries[group]?.average ?? LoadAverage() }

    /// Returns the node's CPU averages, or nil if it does not measure its CPU time.
    func cpu(of node: NodeID) -> CPUAverage? { cpus[node] }

    /// Adds the nodes' CPU utilization. Call this once a second.
    mutating func observe(_ nodes: [LoadSnapshot.Node]) {
        var present = [NodeID: CPUAverage](minimumCapacity: nodes.count)
        for node in nodes {
            guard let cpu = node.cpu else { continue }
            present[node.id] = cpus[node.id] ?? CPUAverage()
            present[node.id]?.observe(used: cpu, demand: node.demand ?? cpu)
        }
        cpus = present
        // Clients of a node that stays saturated suffer now, and averages over minutes would hide its load.
        if present.values.contains(where: { $0.saturatedSeconds >= LoadAverage.reportSeconds }) {
            for group in Array(entries.keys) { entries[group]?.average.forgetBursts() }
        }
    }

    /// Adds the groups' loads. Call this once a second. Reports of groups in `moving` may or may
    /// not include the move, so they are skipped.
    mutating func observe(_ groups: [LoadSnapshot.Group], except moving: Set<GroupID>, now: Instant)
    {
        window = min(window + 1, Self.windowMax)
        var present = [GroupID: Entry](minimumCapacity: groups.count)
        for group in groups {
            var entry = entries[group.id] ?? Entry()
            if let leader = group.leader, leader != entry.leader {
                if entry.leader != nil { entry.average.expectLag(until: now + Self.lag) }
                entry.leader = leader
            }
            if let load = group.load, !moving.contains(group.id) {
                entry.average.observe(load, window: window, now: now)
            }
            present[group.id] = entry
        }
        entries = present
    }

    mutating func move(_ load: Load, from source: GroupID, to target: GroupID, now: Instant) {
        var receiver = entries[target] ?? Entry()
        entries[source]?.average.give(load, to: &receiver.average)
        receiver.average.expectLag(until: now + Self.handoverLag)
        entries[target] = receiver
    }

    /// Restarts the load averages of these groups and the CPU averages of all nodes, so that the next measurement is
    /// independent of predictions.
    mutating func restart(_ groups: [LoadSnapshot.Group]) {
        window = 0
        for group in groups { entries[group.id]?.average.restart() }
        for node in Array(cpus.keys) { cpus[node]?.restart() }
    }
}
