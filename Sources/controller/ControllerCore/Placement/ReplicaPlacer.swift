// Replica placement, shared by repair, drains, rebalancing, new groups, shards that need space, and
// their plans. Callers state requirements; candidates are ranked here.

import KVBase
import ShardCore

/// Chooses nodes and disks for replicas, from a snapshot of all nodes. Mutate a copy to evaluate a choice.
struct ReplicaPlacer: Sendable {
    /// Breaks ties between nodes that spread a group over zones and hosts equally well.
    enum Preference: Sendable {
        /// Replaces a lost node. Prefers the former spare that already took over from it, or any spare if
        /// there is none, so that one spare replaces one node.
        case standIn
        /// Used for moved or added replicas. Spares rank below other nodes.
        case share
        /// For a new group: spares rank like other nodes, but `sparesKept` of them stay unused.
        case newGroup(sparesKept: Int)
    }

    /// How much free space a disk needs to receive a replica.
    enum SpaceRequirement: Sendable {
        /// The disk must fit the copy and still have `disks.reserved` free afterwards.
        case beyondReserve
        /// The disk must only fit the copy, and may use its reserved space. Used when the target was chosen explicitly.
        case enough
        /// No minimum, so that a cluster can start on full disks. Disks with space are preferred.
        case any
    }

    struct Disk: Sendable {
        /// Whether the disk is neither failed nor full.
        var isHealthy = true
        var isSlow = false
        /// The free space as last reported, or nil if it was not reported.
        var freeBytes: UInt64?
        var totalBytes: UInt64 = 0
        /// Identifies the file system, so that disks of a node which share one also share free
        /// space. It is 0 if unknown.
        var fileSystem: UInt64 = 0
        /// The bytes of the copies in progress to this disk.
        var awaitedBytes: UInt64 = 0
        /// The number of replicas, including those being copied to the disk.
        var replicas = 0
        /// Whether an operation is copying a new replica to the disk.
        var isReceiving = false

        /// The free space that remains once all copies in progress have arrived.
        var spaceBytes: UInt64? { freeBytes.map { $0 - min($0, awaitedBytes) } }
        /// The used share of the disk once all copies have arrived, in thousandths.
        var fullness: UInt64 {
            let used = totalBytes - min(totalBytes, spaceBytes ?? totalBytes)
            return used / max(1, totalBytes / 1_000)
        }
    }

    struct Site: Sendable {
        var node: NodeID
        var zone = ""
        var host = ""
        var weight = NodeStatus.defaultWeight
        var isSpare = false
        /// Why the node cannot receive a new replica of any group, or nil if it can.
        var objection: String?
        /// Whether the node may be chosen despite `objection`, if the replica would otherwise be missing or would share
        /// a failure domain with another replica.
        var isLastResort = false
        /// Whether the node is degraded or has a lagging replica. A copy to it may never finish, so it ranks last.
        var isSlow = false
        /// Whether the node keeps failing, so that repair would move a new replica away again.
        var isReplacementDue = false
        /// Whether a copy to the node has just failed. It is then a last resort, for all groups.
        var hasFailedCopy = false
        /// The nodes that keep failing to reach this one. It ranks like a slow node for their groups.
        var unreachedBy: [NodeID] = []
        /// The groups whose former replica on this node is not deleted yet.
        var former: [GroupID] = []
        var disks: [Disk]
        /// How many of the node's replicas own no data, such as hint stores. They do not count toward the node's fair
        /// share of replicas.
        var extras = 0

        var replicas: Int { disks.reduce(0) { $0 + $1.replicas } }
        var location: Location { Location(zone: zone, host: host) }

        /// Whether a copy from the nodes `sources` may never finish.
        func isDoubtful(for sources: [NodeID]) -> Bool {
            isSlow || unreachedBy.contains(where: sources.contains)
        }
    }

    /// The constraints for placing one replica.
    struct Constraints: Sendable {
        /// The replica's group, or `.none` for one that is yet to be formed.
        var group = GroupID.none
        var bytes: UInt64 = 0
        var preference: Preference
        /// The nodes of the group's other replicas.
        var beside: [NodeID] = []
        /// The nodes of the group's hint stores. These nodes cannot receive the new replica, but it may share their
        /// zones and hosts, because no quorum depends on hint stores.
        var hintStores: [NodeID] = []
        /// The node whose replica is replaced, or `.none`. `heir` is the spare that has already taken over other
        /// replicas from this node.
        var from = NodeID.none
        var heir = NodeID.none
        /// The only node to consider, or `.none` to consider all nodes.
        var only = NodeID.none
        /// Nodes that must not be chosen, for example because an earlier attempt on them failed.
        var avoided: [NodeID] = []
        var space = SpaceRequirement.beyondReserve
        /// Whether the new group only serves to balance load, so that it can wait for healthy nodes.
        var isOptional = true
    }

    /// The best placement, if there is one, and the nodes that were rejected.
    typealias Choice = (place: Placement?, skipped: [(node: NodeID, reason: String)])

    /// The criteria that matter more than disk fullness, in order. A lower rank is better.
    private struct Rank: Comparable {
        var isReplacementDue: Bool
        var isSlow: Bool
        /// Whether the disk has no free space beyond the reserve.
        var isTight: Bool
        /// How much the node shares zones and hosts with the group's other replicas, as scored by `Location.overlap`.
        var neighbours: Int
        var isLastResort: Bool
        var preference: Int

        static func < (left: Rank, right: Rank) -> Bool {
            if left.isReplacementDue != right.isReplacementDue { return right.isReplacementDue }
            if left.isSlow != right.isSlow { return right.isSlow }
            if left.isTight != right.isTight { return right.isTight }
            if left.neighbours != right.neighbours { return left.neighbours < right.neighbours }
            if left.isLastResort != right.isLastResort { return right.isLastResort }
            return left.preference < right.preference
        }
    }

    private(set) var sites = SortedRecords<NodeID, Site>()
    /// The percentage of each disk that must stay free after a copy (`disks.reserved`).
    private let reservedPercent: UInt64
    /// The nodes that may receive the replica although the group lists a hint store on them, because that store or a
    /// cancelled copy is about to be removed. A quorum group lists a new replica among its hint stores.
    private var vacated: [NodeID] = []
    /// The replicas of each group, including those that `form` has chosen.
    private var groups: [[Placement]] = []

    init(_ sites: [Site], reservedPercent: UInt64) {
        for site in sites { self.sites.set(site, for: site.node) }
        self.reservedPercent = reservedPercent
    }

    // MARK: What is there

    /// Counts a replica on the disk, and `bytes` that are still to be copied to it.
    mutating func reserve(_ placement: Placement, bytes: UInt64 = 0, isReceiving: Bool = false) {
        sites.update(placement.node) { site in
            guard Int(placement.disk) < site.disks.count else { return }
            site.disks[Int(placement.disk)].replicas += 1
            if isReceiving { site.disks[Int(placement.disk)].isReceiving = true }
        }
        if bytes > 0 { expect(bytes, at: placement) }
    }

    /// Counts the replicas of a group.
    mutating func reserve(group placements: [Placement]) {
        for placement in placements { reserve(placement) }
        groups.append(placements)
    }

    /// Counts a replica that owns no data, such as a hint store.
    mutating func reserve(extra placement: Placement) {
        reserve(placement)
        sites.update(placement.node) { $0.extras += 1 }
    }

    /// Counts `bytes` that are still to be copied to the disk against its free space, and against every disk of the
    /// node on the same file system.
    mutating func expect(_ bytes: UInt64, at placement: Placement) {
        updateDisks(sharingSpaceWith: placement) { $0.awaitedBytes += bytes }
    }

    private mutating func updateDisks(
        sharingSpaceWith placement: Placement, _ change: (inout Disk) -> Void
    ) {
        sites.update(placement.node) { site in
            let index = Int(placement.disk)
            guard index < site.disks.count else { return }
            let fileSystem = site.disks[index].fileSystem
            for other in site.disks.indices
            where other == index || (fileSystem != 0 && site.disks[other].fileSystem == fileSystem)
            {
                change(&site.disks[other])
            }
        }
    }

    /// Returns the disk's free space as last reported, or nil if it was not reported.
    func freeBytes(at placement: Placement) -> UInt64? {
        guard let site = sites[placement.node], Int(placement.disk) < site.disks.count else {
            return nil
        }
        return site.disks[Int(placement.disk)].freeBytes
    }

    /// Rules out `node` as a target, even as a last resort.
    mutating func exclude(_ node: NodeID, because reason: String) {
        sites.update(node) { ($0.objection, $0.isLastResort) = (reason, false) }
    }

    /// Rules out all of the node's disks as targets, except the disks whose indices are in `allowed`.
    mutating func restrict(_ node: NodeID, toDisks allowed: [Int]) {
        sites.update(node) { site in
            for index in site.disks.indices where !allowed.contains(index) {
                site.disks[index].isHealthy = false
            }
        }
    }

    // MARK: Choices

    func best(for wish: Constraints) -> Choice {
        let kept: ArraySlice<NodeID> =
            if case .newGroup(let count) = wish.preference { spares.suffix(count) } else { [] }
        let others = wish.beside.compactMap { sites[$0]?.location }
        var skipped: [(node: NodeID, reason: String)] = []
        var best = Shortlist<Rank, (fill: Int, diskBytes: UInt64, place: Placement)>()
        let candidates = wish.only == .none ? sites.elements : sites[wish.only].map { [$0] } ?? []
        for site in candidates {
            let id = site.node
            guard id != wish.from, !kept.contains(id) else { continue }
            if wish.beside.contains(id) || (wish.hintStores.contains(id) && !vacated.contains(id)) {
                if wish.only == id {
                    skipped.append((id, "holds another replica of group \(wish.group)"))
                }
                continue
            }
            if let reason = objection(to: site, wish) {
                skipped.append((id, reason))
                continue
            }
            switch disk(of: site, wish) {
            case .failure(let lack): skipped.append((id, lack.reason))
            case .success(let index):
                let disk = site.disks[index]
                let rank = Rank(
                    isReplacementDue: site.isReplacementDue,
                    isSlow: site.isDoubtful(for: wish.beside),
                    isTight: !hasSpace(disk, for: wish.bytes, .beyondReserve),
                    neighbours: site.location.overlap(with: others),
                    isLastResort: site.isLastResort || site.hasFailedCopy,
                    preference: preference(for: site, wish))
                let fill = site.replicas * 1_000 / max(1, Int(site.weight))
                let placement = Placement(replica: .none, node: id, disk: UInt8(index))
                best.add((fill, disk.totalBytes, placement), rank: rank, fullness: disk.fullness)
            }
        }
        let shared = wish.group == .none ? sharedGroups(with: wish.beside) : [:]
        // The survivors of a group serve its repair, so a node's groups should have different members. Three groups on
        // the same nodes are welcome, since they allow handovers, and each of the nodes can lead one.
        func repeats(_ place: Placement) -> Int { (shared[place.node] ?? 0) / 3 }
        // Among similarly full disks, the largest has the most free space.
        let chosen = best.emptiest.min {
            ($0.fill, $1.diskBytes, repeats($0.place), $0.place.node)
                < ($1.fill, $0.diskBytes, repeats($1.place), $1.place.node)
        }
        return (chosen?.place, skipped)
    }

    /// Returns how many groups each node shares with at least one of `nodes`. For look-up only.
    private func sharedGroups(with nodes: [NodeID]) -> [NodeID: Int] {
        var counts: [NodeID: Int] = [:]
        for group in groups where group.contains(where: { nodes.contains($0.node) }) {
            for placement in group { counts[placement.node, default: 0] += 1 }
        }
        return counts
    }

    /// Chooses and reserves disks for the replicas of a new group. Returns fewer than `count` if
    /// there are not enough.
    mutating func form(
        count: Int, bytes: UInt64 = 0, sparesKept: Int = .max, space: SpaceRequirement,
        isOptional: Bool = true
    ) -> [Placement] {
        var placements: [Placement] = []
        while placements.count < count {
            let wish = Constraints(
                bytes: bytes, preference: .newGroup(sparesKept: sparesKept),
                beside: placements.map(\.node), space: space, isOptional: isOptional)
            guard let placement = best(for: wish).place else { break }
            reserve(placement, bytes: bytes)
            placements.append(placement)
        }
        groups.append(placements)
        return placements
    }

    /// Spares that could take a replica of any group, in order of id.
    var spares: [NodeID] {
        sites.elements.filter { $0.isSpare && $0.objection == nil }.map(\.node)
    }

    /// Returns a placer for non-urgent moves. It rules out spares, and nodes that exceed their weighted share of
    /// replicas by one or more. Allowing a node to go one replica over its share lets groups swap nodes to resolve zone
    /// conflicts.
    func withinShares() -> ReplicaPlacer {
        let usual = sites.elements.filter { !$0.isSpare && $0.objection == nil }
        let replicas = usual.reduce(0) { $0 + $1.replicas - $1.extras }
        let weight = usual.reduce(0) { $0 + Int($1.weight) }
        var placer = self
        for site in sites.elements where site.isLastResort {
            placer.sites.update(site.node) { $0.isLastResort = false }
        }
        for site in sites.elements where site.objection == nil {
            let hasShare = (site.replicas - site.extras - 1) * weight >= replicas * Int(site.weight)
            guard site.isSpare || hasShare else { continue }
            placer.sites.update(site.node) { site in
                site.objection = site.isSpare ? "is a spare" : "has its share of replicas"
            }
        }
        return placer
    }

    /// Returns a placer that does not use degraded nodes even as a last resort, because repair would move the new
    /// replica away again.
    func withoutDegraded() -> ReplicaPlacer {
        var placer = self
        for site in sites.elements where site.isSlow || site.isReplacementDue {
            placer.sites.update(site.node) { $0.isLastResort = false }
        }
        return placer
    }

    /// Returns a placer for a copy that need not wait for the target of `plan`. It has only the disks that can start the
    /// copy now, on nodes that are as good a place for the replica. `members` are the nodes of the group's other
    /// replicas.
    func withIdleDisks(
        insteadOf plan: Replacement, beside members: [NodeID], isIdle: (Placement) -> Bool
    )
        -> ReplicaPlacer
    {
        let others = members.compactMap { sites[$0]?.location }
        let overlapMax = sites[plan.node]?.location.overlap(with: others) ?? 0
        var placer = self
        for site in sites.elements {
            let isAsGood =
                site.node == plan.node
                || site.objection == nil && !site.hasFailedCopy
                    && !site.isDoubtful(for: members)
                    && site.location.overlap(with: others) <= overlapMax
            let idle = site.disks.indices.filter { index in
                let disk = Placement(replica: .none, node: site.node, disk: UInt8(index))
                return isAsGood && !site.disks[index].isSlow && isIdle(disk)
            }
            placer.restrict(site.node, toDisks: idle)
        }
        return placer
    }

    /// Returns a placer that assumes that a copy of `bytes` to `placement` was rolled back. It is valid only for the
    /// group of that copy.
    func withoutCopy(of bytes: UInt64, to placement: Placement) -> ReplicaPlacer {
        var placer = self
        placer.vacated.append(placement.node)
        placer.updateDisks(sharingSpaceWith: placement) {
            $0.freeBytes = $0.freeBytes.map { $0 + bytes }
        }
        return placer
    }

    /// Returns a placer that allows the nodes of the given hint stores as targets, as if the stores had been removed.
    /// It is valid only for the group of these stores.
    func withoutHintStores(_ stores: [Placement]) -> ReplicaPlacer {
        var placer = self
        placer.vacated += stores.map(\.node)
        return placer
    }

    // MARK: Failure domains

    /// Scores how many zones and hosts `node` shares with `others`, with 0 for none; see `Location.overlap`.
    func overlap(of node: NodeID, among others: [NodeID]) -> Int {
        sites[node]?.location.overlap(with: others.compactMap { sites[$0]?.location }) ?? 0
    }

    // MARK: Filters

    private func objection(to site: Site, _ wish: Constraints) -> String? {
        let isNeeded =
            switch wish.preference {
            case .standIn: true
            // Balancing chooses both nodes of a move, and respects the reserve.
            case .share:
                wish.group != .none
                    && (wish.only == .none || wish.from == .none || wish.space == .enough)
            case .newGroup(let kept):
                (wish.space == .any || !wish.isOptional) && (!site.isSpare || spares.count >= kept)
            }
        if let objection = site.objection, !(site.isLastResort && isNeeded) { return objection }
        if wish.avoided.contains(site.node) { return "was tried before and failed" }
        if site.former.contains(wish.group) {
            return "still has an earlier replica of group \(wish.group)"
        }
        return nil
    }

    private func preference(for site: Site, _ wish: Constraints) -> Int {
        switch wish.preference {
        case .standIn:
            guard site.isSpare, site.node != wish.heir else {
                return site.node == wish.heir ? 0 : 2
            }
            // The heir may share a zone with one group, which is no reason to spend and fill another spare.
            return sites[wish.heir].map { $0.objection == nil } == true ? 3 : 1
        case .share: return site.isSpare ? 1 : 0
        case .newGroup: return 0
        }
    }

    // MARK: Room

    private struct Lack: Error { var reason: String }

    /// Chooses the disk with the fewest replicas among the emptiest healthy disks that have enough
    /// space. An idle disk wins a tie.
    private func disk(of site: Site, _ wish: Constraints) -> Result<Int, Lack> {
        var best = Shortlist<Int, Int>()
        var lack = "no healthy disk"
        for (index, disk) in site.disks.enumerated() where disk.isHealthy {
            guard hasSpace(disk, for: wish.bytes, wish.space) else {
                lack = lackOfSpace(on: disk, for: wish.bytes)
                continue
            }
            let isTight = !hasSpace(disk, for: wish.bytes, .beyondReserve)
            best.add(
                index, rank: (disk.isSlow ? 2 : 0) + (isTight ? 1 : 0), fullness: disk.fullness)
        }
        func use(_ index: Int) -> (Int, Int) {
            (site.disks[index].replicas, site.disks[index].isReceiving ? 1 : 0)
        }
        return best.emptiest.min { use($0) < use($1) }.map { .success($0) }
            ?? .failure(Lack(reason: lack))
    }

    /// Explains why a disk cannot accept `bytes` more. Nil if it can, or if its space is unknown.
    func lackOfSpace(at placement: Placement, for bytes: UInt64, _ space: SpaceRequirement)
        -> String?
    {
        guard let site = sites[placement.node], Int(placement.disk) < site.disks.count else {
            return nil
        }
        let disk = site.disks[Int(placement.disk)]
        return hasSpace(disk, for: bytes, space) ? nil : lackOfSpace(on: disk, for: bytes)
    }

    private func hasSpace(_ disk: Disk, for bytes: UInt64, _ space: SpaceRequirement) -> Bool {
        guard let free = disk.spaceBytes else { return true }
        return switch space {
        case .any: true
        case .enough: free >= Self.bytesNeeded(for: bytes)
        case .beyondReserve:
            free >= max(Self.bytesNeeded(for: bytes), bytes + reserve(of: disk))
        }
    }

    private func lackOfSpace(on disk: Disk, for bytes: UInt64) -> String {
        let free =
            quantity(disk.spaceBytes ?? 0) + " free"
            + (disk.awaitedBytes > 0 ? " after copies in progress" : "")
        return hasSpace(disk, for: bytes, .enough)
            ? "\(free), \(quantity(reserve(of: disk))) are reserved (disks.reserved) unless "
                + "the node is chosen explicitly"
            : "\(free), \(quantity(Self.bytesNeeded(for: bytes))) needed"
    }

    /// Returns the free space that a copy of `bytes` needs. The extra half is for compaction while
    /// the snapshot arrives.
    static func bytesNeeded(for bytes: UInt64) -> UInt64 { bytes + bytes / 2 + (256 << 20) }

    /// The size of the largest copy that fits on an empty disk of `total` bytes.
    static func bytesFitting(onEmptyDiskOf total: UInt64, reservedPercent: UInt64) -> UInt64 {
        min(
            (total - min(total, bytesNeeded(for: 0))) / 3 * 2, total - total / 100 * reservedPercent
        )
    }

    private func reserve(of disk: Disk) -> UInt64 { disk.totalBytes / 100 * reservedPercent }
}
