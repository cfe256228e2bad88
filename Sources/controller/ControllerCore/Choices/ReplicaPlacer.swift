// Replica placement, shared by repair, drains, rebalancing, new groups, shards that need space, and
// their plans. Callers state requirements; candidates are ranked here.

import KVBase
import ShardCore

/// All nodes as placement candidates. Mutate a copy to evaluate a choice.
struct ReplicaPlacer: Sendable {
    /// Who is taken of those that spread a group over zones and hosts equally well.
    enum Preference: Sendable {
        /// For a node that is gone: the former spare that took over from it before, then a spare, so that one
        /// spare stands in for one node.
        case standIn
        /// For moved or added replicas: a spare is the last resort.
        case share
        /// For a new group: spares are as good as others, but so many of them stay free.
        case newGroup(sparesKept: Int)
    }

    /// What a disk must have free.
    enum Room: Sendable {
        /// Enough for the copy, and `disks.reserved` after it.
        case beyondReserve
        /// Just enough for the copy: the target was chosen explicitly.
        case enough
        /// Nothing, though one with room comes first: else a cluster could not begin on full disks.
        case any
    }

    struct Disk: Sendable {
        /// Neither failed nor full.
        var isHealthy = true
        var isSlow = false
        /// As reported last; nil when it was not.
        var freeBytes: UInt64?
        var totalBytes: UInt64 = 0
        /// Equal for disks of a node that share a file system; 0 when it is not known.
        var fileSystem: UInt64 = 0
        /// Of copies that are on their way there.
        var awaitedBytes: UInt64 = 0
        /// Those on their way included.
        var replicas = 0
        /// An operation is filling a new replica there.
        var isReceiving = false

        /// Once everything has arrived that is on its way.
        var roomBytes: UInt64? { freeBytes.map { $0 - min($0, awaitedBytes) } }
        /// How full it is then, in thousandths.
        var fullness: UInt64 {
            let used = totalBytes - min(totalBytes, roomBytes ?? totalBytes)
            return used / max(1, totalBytes / 1_000)
        }
    }

    struct Site: Sendable {
        var node: NodeID
        var zone = ""
        var host = ""
        var weight = NodeStatus.defaultWeight
        var isSpare = false
        /// Why it takes no replica, whatever the group.
        var objection: String?
        /// The objection is waived for a replica that would otherwise be missing, or share a failure domain.
        var isLastResort = false
        /// The node is degraded or has a lagging replica. A copy to it may never finish, so it
        /// ranks last.
        var isSlow = false
        /// Repair would move a new replica away again.
        var isReplacementDue = false
        /// Groups of which an earlier replica is not deleted yet.
        var former: [GroupID] = []
        var disks: [Disk]
        /// Those of its replicas that own nothing, such as hint stores. They take no part of its share.
        var extras = 0

        var replicas: Int { disks.reduce(0) { $0 + $1.replicas } }
        var location: Location { Location(zone: zone, host: host) }
    }

    /// A replica that wants a place.
    struct Wish: Sendable {
        /// `.none` for a group that is to be formed.
        var group = GroupID.none
        var bytes: UInt64 = 0
        var preference: Preference
        /// The nodes of the group's other replicas.
        var beside: [NodeID] = []
        /// The nodes of the group's hint stores. They are taken, but no quorum depends on their failure domains.
        var hintStores: [NodeID] = []
        /// The node that gives its place, and the spare that took over from it before.
        var from = NodeID.none
        var heir = NodeID.none
        /// The only node that is asked for.
        var only = NodeID.none
        /// Nodes that were tried and failed.
        var avoided: [NodeID] = []
        var room = Room.beyondReserve
        /// The new group only serves to balance load, so it can wait for healthy nodes.
        var isOptional = true
    }

    /// The best place, if there is one, and the nodes that were passed over.
    typealias Choice = (place: Placement?, skipped: [(node: NodeID, reason: String)])

    /// What outranks the fullness of a node's disk. The lower, the better; in the order of the properties.
    private struct Rank: Comparable {
        var isReplacementDue: Bool
        var isSlow: Bool
        /// Its disk has no room beyond the reserve.
        var isTight: Bool
        /// Its overlap with the group's other replicas.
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
    /// The part of each disk that copies leave free, in percent.
    private let reservedPercent: UInt64
    /// The nodes whose hint stores are disregarded. A quorum group lists a new replica with those.
    private var vacated: [NodeID] = []

    init(_ sites: [Site], reservedPercent: UInt64) {
        for site in sites { self.sites.set(site, for: site.node) }
        self.reservedPercent = reservedPercent
    }

    // MARK: What is there

    /// A replica is there, or on its way with so many bytes.
    mutating func take(_ place: Placement, bytes: UInt64 = 0, isReceiving: Bool = false) {
        sites.update(place.node) { site in
            guard Int(place.disk) < site.disks.count else { return }
            site.disks[Int(place.disk)].replicas += 1
            if isReceiving { site.disks[Int(place.disk)].isReceiving = true }
        }
        if bytes > 0 { expect(bytes, at: place) }
    }

    /// A replica that owns nothing is there.
    mutating func take(extra place: Placement) {
        take(place)
        sites.update(place.node) { $0.extras += 1 }
    }

    /// Records are on their way to a replica that is there.
    mutating func expect(_ bytes: UInt64, at place: Placement) {
        updateDisks(sharingSpaceWith: place) { $0.awaitedBytes += bytes }
    }

    private mutating func updateDisks(
        sharingSpaceWith place: Placement, _ change: (inout Disk) -> Void
    ) {
        sites.update(place.node) { site in
            let index = Int(place.disk)
            guard index < site.disks.count else { return }
            let fileSystem = site.disks[index].fileSystem
            for other in site.disks.indices
            where other == index || (fileSystem != 0 && site.disks[other].fileSystem == fileSystem)
            {
                change(&site.disks[other])
            }
        }
    }

    /// As reported last; nil when it was not.
    func freeBytes(at place: Placement) -> UInt64? {
        guard let site = sites[place.node], Int(place.disk) < site.disks.count else { return nil }
        return site.disks[Int(place.disk)].freeBytes
    }

    /// Rules out `node` as a target, even as a last resort.
    mutating func exclude(_ node: NodeID, because reason: String) {
        sites.update(node) { ($0.objection, $0.isLastResort) = (reason, false) }
    }

    /// Rules out the node's other disks as targets.
    mutating func restrict(_ node: NodeID, toDisks allowed: [Int]) {
        sites.update(node) { site in
            for index in site.disks.indices where !allowed.contains(index) {
                site.disks[index].isHealthy = false
            }
        }
    }

    // MARK: Choices

    func best(for wish: Wish) -> Choice {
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
                    isReplacementDue: site.isReplacementDue, isSlow: site.isSlow,
                    isTight: !hasRoom(disk, for: wish.bytes, .beyondReserve),
                    neighbours: site.location.overlap(with: others),
                    isLastResort: site.isLastResort, preference: preference(for: site, wish))
                let fill = site.replicas * 1_000 / max(1, Int(site.weight))
                let place = Placement(replica: .none, node: id, disk: UInt8(index))
                best.add((fill, disk.totalBytes, place), rank: rank, fullness: disk.fullness)
            }
        }
        // Of disks that are about as full, the largest has the most room.
        let chosen = best.emptiest.min {
            ($0.fill, $1.diskBytes, $0.place.node) < ($1.fill, $0.diskBytes, $1.place.node)
        }
        return (chosen?.place, skipped)
    }

    /// Places for the replicas of a new group, one after the other; fewer than `count` when there are no
    /// more. They count as taken from then on.
    mutating func form(
        count: Int, bytes: UInt64 = 0, sparesKept: Int = .max, room: Room, isOptional: Bool = true
    ) -> [Placement] {
        var places: [Placement] = []
        while places.count < count {
            let wish = Wish(
                bytes: bytes, preference: .newGroup(sparesKept: sparesKept),
                beside: places.map(\.node), room: room, isOptional: isOptional)
            guard let place = best(for: wish).place else { break }
            take(place, bytes: bytes)
            places.append(place)
        }
        return places
    }

    /// Spares that could take a replica of any group, in order of id.
    var spares: [NodeID] {
        sites.elements.filter { $0.isSpare && $0.objection == nil }.map(\.node)
    }

    /// The candidates for non-urgent moves: spares stay unused, and no node exceeds its weighted
    /// share plus one. The extra one lets groups swap nodes to resolve zone conflicts.
    func withinShares() -> ReplicaPlacer {
        let usual = sites.elements.filter { !$0.isSpare && $0.objection == nil }
        let replicas = usual.reduce(0) { $0 + $1.replicas - $1.extras }
        let weight = usual.reduce(0) { $0 + Int($1.weight) }
        var places = self
        for site in sites.elements where site.isLastResort {
            places.sites.update(site.node) { $0.isLastResort = false }
        }
        for site in sites.elements where site.objection == nil {
            let hasShare = (site.replicas - site.extras - 1) * weight >= replicas * Int(site.weight)
            guard site.isSpare || hasShare else { continue }
            places.sites.update(site.node) { site in
                site.objection = site.isSpare ? "is a spare" : "has its share of replicas"
            }
        }
        return places
    }

    /// The same places for a replica that still works. It gains nothing on a node from which repair would move it again.
    func withoutDegraded() -> ReplicaPlacer {
        var places = self
        for site in sites.elements where site.isSlow || site.isReplacementDue {
            places.sites.update(site.node) { $0.isLastResort = false }
        }
        return places
    }

    /// The same places once a copy of `bytes` to `place` is rolled back. Valid only for the group of that copy.
    func withoutCopy(of bytes: UInt64, to place: Placement) -> ReplicaPlacer {
        var places = self
        places.vacated.append(place.node)
        places.updateDisks(sharingSpaceWith: place) {
            $0.freeBytes = $0.freeBytes.map { $0 + bytes }
        }
        return places
    }

    /// The same places once these hint stores are removed. Valid only for their group.
    func withoutHintStores(_ stores: [Placement]) -> ReplicaPlacer {
        var places = self
        places.vacated += stores.map(\.node)
        return places
    }

    // MARK: Failure domains

    /// How much `node` shares with `others`, as `Location.overlap` measures it.
    func neighbours(of node: NodeID, among others: [NodeID]) -> Int {
        sites[node]?.location.overlap(with: others.compactMap { sites[$0]?.location }) ?? 0
    }

    // MARK: Filters

    private func objection(to site: Site, _ wish: Wish) -> String? {
        let isNeeded =
            switch wish.preference {
            case .standIn: true
            // Balancing chooses both nodes of a move, and respects the reserve.
            case .share:
                wish.group != .none
                    && (wish.only == .none || wish.from == .none || wish.room == .enough)
            case .newGroup(let kept):
                (wish.room == .any || !wish.isOptional) && (!site.isSpare || spares.count >= kept)
            }
        if let objection = site.objection, !(site.isLastResort && isNeeded) { return objection }
        if wish.avoided.contains(site.node) { return "was tried before and failed" }
        if site.former.contains(wish.group) {
            return "still has an earlier replica of group \(wish.group)"
        }
        return nil
    }

    private func preference(for site: Site, _ wish: Wish) -> Int {
        switch wish.preference {
        case .standIn: site.node == wish.heir ? 0 : site.isSpare ? 1 : 2
        case .share: site.isSpare ? 1 : 0
        case .newGroup: 0
        }
    }

    // MARK: Room

    private struct Lack: Error { var reason: String }

    /// Of the healthy disks with room that are among the emptiest, the one with the fewest replicas; of equals, an idle one.
    private func disk(of site: Site, _ wish: Wish) -> Result<Int, Lack> {
        var best = Shortlist<Int, Int>()
        var lack = "no healthy disk"
        for (index, disk) in site.disks.enumerated() where disk.isHealthy {
            guard hasRoom(disk, for: wish.bytes, wish.room) else {
                lack = lackOfRoom(on: disk, for: wish.bytes)
                continue
            }
            let isTight = !hasRoom(disk, for: wish.bytes, .beyondReserve)
            best.add(
                index, rank: (disk.isSlow ? 2 : 0) + (isTight ? 1 : 0), fullness: disk.fullness)
        }
        func use(_ index: Int) -> (Int, Int) {
            (site.disks[index].replicas, site.disks[index].isReceiving ? 1 : 0)
        }
        return best.emptiest.min { use($0) < use($1) }.map { .success($0) }
            ?? .failure(Lack(reason: lack))
    }

    /// What a replica's disk lacks to take in `bytes` beside what it holds; nil when it has room, or
    /// nothing is known of it.
    func lackOfRoom(at place: Placement, for bytes: UInt64, _ room: Room) -> String? {
        guard let site = sites[place.node], Int(place.disk) < site.disks.count else { return nil }
        let disk = site.disks[Int(place.disk)]
        return hasRoom(disk, for: bytes, room) ? nil : lackOfRoom(on: disk, for: bytes)
    }

    private func hasRoom(_ disk: Disk, for bytes: UInt64, _ room: Room) -> Bool {
        guard let free = disk.roomBytes else { return true }
        return switch room {
        case .any: true
        case .enough: free >= Self.bytesNeeded(for: bytes)
        case .beyondReserve:
            free >= max(Self.bytesNeeded(for: bytes), bytes + reserve(of: disk))
        }
    }

    private func lackOfRoom(on disk: Disk, for bytes: UInt64) -> String {
        let free =
            quantity(disk.roomBytes ?? 0) + " free"
            + (disk.awaitedBytes > 0 ? " after copies in progress" : "")
        return hasRoom(disk, for: bytes, .enough)
            ? "\(free), \(quantity(reserve(of: disk))) are reserved (disks.reserved) unless "
                + "the node is chosen explicitly"
            : "\(free), \(quantity(Self.bytesNeeded(for: bytes))) needed"
    }

    /// Free space for a copy of `bytes`: half as much again is for the snapshot that is compacted while it
    /// arrives.
    static func bytesNeeded(for bytes: UInt64) -> UInt64 { bytes + bytes / 2 + (256 << 20) }

    /// The largest copy for which such a disk has room.
    static func bytesFitting(onEmptyDiskOf total: UInt64, reservedPercent: UInt64) -> UInt64 {
        min(
            (total - min(total, bytesNeeded(for: 0))) / 3 * 2, total - total / 100 * reservedPercent
        )
    }

    private func reserve(of disk: Disk) -> UInt64 { disk.totalBytes / 100 * reservedPercent }
}
