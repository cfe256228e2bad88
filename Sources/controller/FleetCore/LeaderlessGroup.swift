// Quorum tables in a forecast. They are not simulated: what a loss does to them follows from how
// many owners are left.

/// A group that holds quorum tables: its tables and live replicas, from which a forecast computes the effect of losing
/// nodes.
public struct LeaderlessGroup: Codable, Hashable, Sendable {
    public struct Table: Codable, Hashable, Sendable {
        public var name: String
        /// The number of replicas that must answer a read. `writes` is the number that must acknowledge a write.
        public var reads: Int
        public var writes: Int
        /// Whether hint replicas count toward the quorums.
        public var isSloppy: Bool

        public init(name: String, reads: Int, writes: Int, isSloppy: Bool) {
            self.name = name
            self.reads = reads
            self.writes = writes
            self.isSloppy = isSloppy
        }
    }

    public var id: UInt32
    public var tables: [Table]
    /// The names of the live nodes that hold the group's owner replicas. `substitutes` are the live nodes that hold its
    /// hint replicas.
    public var owners: [String]
    public var substitutes: [String]
    /// The number of owner replicas that the group should have.
    public var copies: Int

    public init(id: UInt32, tables: [Table], owners: [String], hintReplicas: [String], copies: Int)
    {
        self.id = id
        self.tables = tables
        self.owners = owners
        self.substitutes = hintReplicas
        self.copies = copies
    }

    /// Returns the group with only those tables that cannot reach the quorum `need` with `count` live owners, or nil if
    /// all can. Hint replicas count for sloppy tables, as long as one owner is left.
    fileprivate func short(of need: (Table) -> Int, owners count: Int) -> LeaderlessGroup? {
        var short = self
        short.tables.removeAll {
            count > 0 && count + ($0.isSloppy ? substitutes.count : 0) >= need($0)
        }
        return short.tables.isEmpty ? nil : short
    }
}

extension Forecast {
    /// Adds the outages, notes and dangers that the question's lost nodes cause for the groups of quorum tables, which
    /// are not simulated. `isRepaired` tells whether the controller would replace lost replicas.
    mutating func add(_ groups: [LeaderlessGroup], isRepaired: Bool) {
        guard !groups.isEmpty else { return }
        notes.append("the node statistics exclude replicas of quorum tables")
        var waiting: [LeaderlessGroup] = []
        var fewer: [LeaderlessGroup] = []
        var single: [String: [UInt32]] = [:]
        for var group in groups {
            let before = group.owners.count
            let wasServed = group.short(of: \.reads, owners: before) == nil
            group.owners.removeAll { question.nodes.contains($0) }
            group.substitutes.removeAll { question.nodes.contains($0) }
            let left = group.owners.count
            let stopped = group.short(of: \.reads, owners: left)
            if let stopped {
                outages.append(
                    Outage(
                        groups: [group.id], tables: stopped.tables.map(\.name), at: madeAt,
                        lasts: wasServed ? question.away.map { $0 * 1_000 } : nil))
                group.tables.removeAll(where: stopped.tables.contains)
                if group.tables.isEmpty { continue }
            }
            if let short = group.short(of: \.writes, owners: left) {
                waiting.append(short)
            } else if left < before {
                fewer.append(group)
            }
            // The next owner of a repaired group is not known yet. Filling one needs a read quorum.
            let next = isRepaired && stopped == nil ? max(left, group.copies) : left
            if group.short(of: { max($0.reads, $0.writes) }, owners: next - 1) != nil {
                for owner in group.owners { single[owner, default: []].append(group.id) }
            }
        }
        if !waiting.isEmpty {
            notes.append("writes to \(Self.words(waiting)) wait until lost replicas are replaced")
        }
        if !fewer.isEmpty {
            notes.append(
                "\(Self.words(fewer)) \(fewer.count == 1 ? "is" : "are") still available, with "
                    + "fewer replicas until the lost ones are replaced"
            )
        }
        for node in single.keys.sorted() {
            let stopped = single[node] ?? []
            if let index = dangers.firstIndex(where: { $0.zone == nil && $0.nodes == [node] }) {
                dangers[index].groups = (dangers[index].groups + stopped).sorted()
            } else {
                dangers.append(Danger(zone: nil, nodes: [node], groups: stopped))
            }
        }
    }

    private static func words(_ groups: [LeaderlessGroup]) -> String {
        let tables = Set(groups.flatMap(\.tables).map(\.name)).sorted()
        return "\(groups.count) quorum group\(groups.count == 1 ? "" : "s") ("
            + tables.prefix(5).joined(separator: ", ")
            + (tables.count > 5 ? " and more)" : ")")
    }
}
