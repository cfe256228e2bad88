// The best possible balance and its price, computed from the workload without any planner.

import KVBase
import ShardCore

struct Bounds {
    /// Load that no split divides: a hot key, an appending tail, or a table that must stay whole.
    private struct Atom {
        var table: Int
        var key: Int
        var requests: Requests
    }

    private struct Slice {
        var cost: Double
        var bytes: Double
    }

    private static let replicas = 3

    private let capacities: [Double]
    private let total: Requests
    /// Those that need a node to themselves, costliest first.
    private var atoms: [Atom] = []
    /// The leader cost that each core of the other nodes can take in an even layout.
    private var level = 0.0

    init(tables: [TableModel], capacities: [Double]) {
        self.capacities = capacities.sorted(by: >)
        total = tables.reduce(Requests()) { $0 + $1.requests(in: TableModel.allKeys, at: 0) }
        let candidates = tables.enumerated().flatMap { index, table -> [Atom] in
            guard table.isDivisible else {
                return [
                    Atom(
                        table: index, key: 0,
                        requests: table.requests(in: TableModel.allKeys, at: 0))
                ]
            }
            return table.streams.flatMap { stream in
                stream.keys.indivisible(above: 0.001).map {
                    Atom(table: index, key: $0.key, requests: stream.requests * $0.share)
                }
            }
        }
        var rest = total
        var free = self.capacities[...]
        for atom in candidates.sorted(by: { $0.requests.leaderCost > $1.requests.leaderCost }) {
            guard let largest = free.first, free.count > 1,
                atom.requests.leaderCost > rest.leaderCost * largest / free.reduce(0, +)
            else { break }
            atoms.append(atom)
            rest += atom.requests * -1
            free.removeFirst()
        }
        level = max(0, rest.leaderCost) / free.reduce(0, +)
    }

    /// A lower bound on the busiest node's utilization, given the mean of all nodes.
    func busiest(mean: Double, intensity: Double) -> Double {
        let all = total * intensity
        let atom = (atoms.first?.requests ?? Requests()) * intensity
        guard capacities.count == Self.replicas else {
            return max(mean, (atom.leaderCost + atom.batchCost) / capacities[0])
        }
        // Every node has a replica of every group.
        let following = all.followerCost + all.batchCost
        return max(
            mean, (following + atom.leaderCost - atom.followerCost) / capacities[0],
            following / capacities[Self.replicas - 1])
    }

    /// The bytes that replicas must receive to get from the present placement to an even one.
    ///
    /// A group has one leader, so it must shed all load above one node's share. Nodes without data must receive
    /// their share. Both are fractional knapsack problems over slices of the tables, eight for each node.
    func bytesToMove(_ traffic: GeneratedTraffic, emptyCapacity: Double) -> Double {
        let groups = Dictionary(grouping: traffic.shards, by: \.shard.group).sorted {
            $0.key < $1.key
        }
        let slices = groups.map { $0.value.flatMap { self.slices(of: $0, traffic) } }
        let received = Self.bytes(carrying: level * emptyCapacity, of: slices.flatMap { $0 })
        return max(bytesToShed(from: slices), received) * Double(Self.replicas)
    }

    /// The largest nodes lead the groups for which that saves most. Two groups gain nothing from sharing such a
    /// node, because no workload makes it more than twice as large as the others.
    private func bytesToShed(from groups: [[Slice]]) -> Double {
        func shed(_ group: [Slice], capacity: Double) -> Double {
            Self.bytes(carrying: group.reduce(0) { $0 + $1.cost } - level * capacity, of: group)
        }
        let largest = capacities[0]
        let smaller = capacities.first { $0 < largest } ?? largest
        let bytes = groups.map { shed($0, capacity: smaller) }
        let savings = zip(groups, bytes).map { $1 - shed($0, capacity: largest) }.sorted(by: >)
        return bytes.reduce(0, +) - savings.prefix(capacities.count { $0 == largest }).reduce(0, +)
    }

    /// Without the atoms, whose bytes are negligible or cannot move.
    private func slices(of placed: GeneratedTraffic.PlacedShard, _ traffic: GeneratedTraffic)
        -> [Slice]
    {
        let table = traffic.tables[placed.table]
        guard table.isDivisible else { return [] }
        let stored = table.stored(in: placed.keys, at: 0)
        let width = max(1, table.records / (8 * capacities.count))
        let starts = stride(
            from: stored.lowerBound, to: min(stored.upperBound, table.records), by: width)
        return starts.map { start in
            let keys =
                start..<(start + width < min(stored.upperBound, table.records)
                ? start + width : stored.upperBound)
            let cost = atoms.filter { $0.table == placed.table && keys.contains($0.key) }
                .reduce(table.requests(in: keys, at: 0).leaderCost) { $0 - $1.requests.leaderCost }
            return Slice(cost: cost, bytes: Double(keys.count * table.recordBytes))
        }
    }

    private static func bytes(carrying cost: Double, of slices: [Slice]) -> Double {
        var (missing, bytes) = (cost, 0.0)
        for slice in slices.sorted(by: { $0.cost / $0.bytes > $1.cost / $1.bytes })
        where missing > 1e-9 && slice.cost > 1e-9 {
            bytes += slice.bytes * min(1, missing / slice.cost)
            missing -= slice.cost
        }
        return bytes
    }
}
