import KVBase

/// The use and growth of disk space. Unknown disks, such as very small ones, count as unlimited.
public struct SpaceMap: Sendable {
    private(set) var volumes: [Volume] = []
    /// The number of space reports so far. It selects which volume may run the expensive search for a shard to move.
    private(set) var turn = 0
    /// The used space of the emptiest non-spare volume that takes replicas, in thousandths of its size.
    private var emptiest = 1_000
    // All for look-up only.
    private var byDisk: [SpaceReport.DiskID: Int] = [:]
    private var byNode: [NodeID: [Int]] = [:]
    private var groups: [GroupID: (records: Footprint, volumes: [Int])] = [:]

    init() {}

    init(_ disks: [SpaceReport.Disk], turn: Int) {
        self.turn = turn
        var systems: [UInt64] = []
        for disk in disks {
            let shared = byNode[disk.id.node]?.first {
                disk.fileSystem != 0 && systems[$0] == disk.fileSystem
            }
            byDisk[disk.id] = shared ?? volumes.count
            if let shared {
                volumes[shared].add(disk)
            } else {
                byNode[disk.id.node, default: []].append(volumes.count)
                volumes.append(Volume(disk))
                systems.append(disk.fileSystem)
            }
        }
        for volume in volumes where volume.takesReplicas && !volume.isSpare {
            emptiest = min(emptiest, volume.share(volume.used))
        }
    }

    mutating func add(_ group: SpaceReport.Group, _ records: Footprint) {
        let own = group.disks.compactMap { byDisk[$0] }
        groups[group.id] = (records, own)
        for index in own {
            volumes[index].groups.append(group.id)
            volumes[index].records = volumes[index].records + records
            if group.isCounted { volumes[index].countedBytes += group.bytes }
        }
    }

    mutating func updateVolumes(_ change: (inout Volume) -> Void) {
        for index in volumes.indices { change(&volumes[index]) }
    }

    /// Changes the map as if the group's replica on `from` had been copied to the emptiest volume of `to`. It frees no
    /// space on `from`.
    mutating func assume(_ group: GroupID, from: NodeID, to: NodeID) {
        guard let index = emptiestVolume(on: to) else { return }
        volumes[index] = volumes[index].adding(footprint(of: group, on: from))
    }

    // MARK: Look-up

    func holds(_ group: GroupID) -> Bool { groups[group] != nil }
    func volume(of disk: SpaceReport.DiskID) -> Volume? { byDisk[disk].map { volumes[$0] } }
    func volumes(of group: GroupID) -> [Volume] { groups[group]?.volumes.map { volumes[$0] } ?? [] }
    func records(of group: GroupID) -> Footprint { groups[group]?.records ?? Footprint() }

    func records(ofAll ids: [GroupID]) -> Footprint {
        ids.reduce(Footprint()) { $0 + records(of: $1) }
    }

    private func volume(of group: GroupID, on node: NodeID) -> Volume? {
        groups[group]?.volumes.first { volumes[$0].node == node }.map { volumes[$0] }
    }

    private func footprint(of group: GroupID, on node: NodeID) -> Footprint {
        volume(of: group, on: node)?.stored(records(of: group)) ?? records(of: group)
    }

    private func emptiestVolume(on node: NodeID) -> Int? {
        byNode[node]?.max { headroom(of: volumes[$0]) < headroom(of: volumes[$1]) }
    }

    // MARK: Room for optional moves

    /// Returns the bytes that a volume can take without becoming so full that data must be moved off it again. If all
    /// volumes are about equally full, none could relieve another, so each has some headroom.
    private func headroom(of volume: Volume) -> Int {
        let even = volume.total.scaled(emptiest + Volume.crowded - Volume.comfortable)
        let limit = max(even, volume.total.scaled(Volume.comfortable) - volume.inflow.growth)
        return max(0, limit - volume.used)
    }

    func headroom(on node: NodeID) -> Int {
        emptiestVolume(on: node).map { headroom(of: volumes[$0]) } ?? .max
    }

    /// Returns the bytes of shards that the group can take without making one of its disks too full; `Int.max` if its
    /// disks are unknown.
    public func headroom(in group: GroupID) -> Int {
        groups[group]?.volumes.lazy.map { headroom(of: volumes[$0]) }.min() ?? .max
    }

    /// Whether the group's replica could move from node `from` to node `to` without making the receiving disk so full
    /// that it would have to move back. It is true if the disks of `to` are unknown.
    public func allowsMove(of group: GroupID, from: NodeID, to: NodeID) -> Bool {
        byNode[to] == nil || !disks(on: to, for: group, from: from).isEmpty
    }

    /// Returns the indices of the disks of `to` that have room for the group's replica from `from`, including its
    /// growth.
    public func disks(on to: NodeID, for group: GroupID, from: NodeID) -> [Int] {
        let data = footprint(of: group, on: from)
        let giver = volume(of: group, on: from)?.adding(data.scaled(-1_000))
        return (byNode[to] ?? []).map { volumes[$0] }.filter { volume in
            let after = volume.adding(data)
            return headroom(of: volume) > data.bytes
                && !(after.isFilling && giver?.hasClearlyMoreFree(than: after) == true)
        }.flatMap(\.disks)
    }

    // MARK: Disks that need relief

    /// Whether further moves off the volume should wait for the running moves, which may make them needless. It is
    /// false if no move is running, or if the volume would still be about to fill without the groups that are leaving.
    func awaitsDepartures(from volume: Volume) -> Bool {
        guard !volume.leaving.isEmpty else { return false }
        let leaving = volume.groups.filter { volume.leaving.contains($0) }
        guard volume.isFilling, leaving.count < volume.groups.count else { return true }
        return !volume.adding(volume.stored(records(ofAll: leaving)).scaled(-1_000)).isFilling
    }

    public var hasWork: Bool { volumes.contains(where: \.needsRelief) }

    public func needsRelief(_ disk: SpaceReport.DiskID) -> Bool {
        volume(of: disk)?.needsRelief ?? false
    }

    /// Returns for how many seconds the disk will accept writes at its present growth, or nil if it is already full or
    /// not about to fill.
    public func secondsLeft(on disk: SpaceReport.DiskID) -> Int? {
        guard let volume = volume(of: disk), !volume.isFull, volume.isFilling else { return nil }
        return volume.freeSpace.scaled(3_600, of: volume.inflow.bytesPerHour)
    }
}
