// One node of a simulated fleet: who it is, what it holds, and its disks.

import KVBase
import ShardCore

public struct SimulatedNode: Sendable {
    public internal(set) var id: NodeID = .none
    public internal(set) var cluster: UInt64 = 0
    public let name: String
    public let zone: String
    public let isSpare: Bool
    let rpcAddress: String
    let adminAddress: String

    public internal(set) var isRunning = true
    var incarnation: UInt64 = 0
    /// The sequence number of the last heartbeat.
    var sequence: UInt64 = 0
    public internal(set) var seenControllerTerm = Term.none

    /// The node's side of a network partition. It reaches only the nodes with the same number.
    var side = 0
    /// Whether the node's replicas, as followers, respond to their leaders but append no entries.
    public var isDeaf = false
    /// Whether the node's disks report no free space.
    public var isFull = false
    /// Whether the node's disks have failed, and all its replicas with them. The process still runs.
    public internal(set) var hasFailedDisks = false
    /// The percentage of the node's traffic that its network link can carry; 100 for a healthy link.
    var linkPercent: UInt64 = 100
    public internal(set) var latestDisks: [DiskReport] = []

    /// The node's replicas, at most one of each group, in order of group.
    public var replicas: [SimulatedReplica] = []
    /// The groups that the node leads, in order.
    public internal(set) var leads: [GroupID] = []
    /// Removed replicas, which a late command must not recreate. Its iteration order is never used.
    var removed: Set<ReplicaID> = []
    /// The node's initial disk reports. `bytesBefore` has the bytes of records on each disk at that time.
    var disks: [DiskReport]
    var bytesBefore: [UInt64]

    init(
        name: String, zone: String, isSpare: Bool, rpcAddress: String,
        adminAddress: String, disks: [DiskReport]
    ) {
        self.name = name
        self.zone = zone
        self.isSpare = isSpare
        self.rpcAddress = rpcAddress
        self.adminAddress = adminAddress
        self.disks = disks
        bytesBefore = disks.map { _ in 0 }
    }

    public func registration(formatVersion: FormatVersion) -> NodeRegistration {
        var registration = NodeRegistration(
            node: id, cluster: cluster, incarnation: incarnation, name: name,
            rpcAddress: rpcAddress, adminAddress: adminAddress, zone: zone, isSpare: isSpare,
            diskPaths: disks.map(\.path))
        registration.formatVersions = .supported(from: formatVersion)
        return registration
    }

    // MARK: Replicas

    /// Returns the index in `replicas` of the group's replica.
    func slot(of group: GroupID) -> Int? {
        let slot = insertionSlot(of: group)
        return slot < replicas.count && replicas[slot].group == group ? slot : nil
    }

    private func insertionSlot(of group: GroupID) -> Int {
        var (low, high) = (0, replicas.count)
        while low < high {
            let middle = (low + high) / 2
            if replicas[middle].group < group { low = middle + 1 } else { high = middle }
        }
        return low
    }

    func replica(of group: GroupID) -> SimulatedReplica? { slot(of: group).map { replicas[$0] } }

    public func holds(_ replica: ReplicaID) -> Bool { replicas.contains { $0.id == replica } }

    mutating func updateReplica(of group: GroupID, _ change: (inout SimulatedReplica) -> Void) {
        if let slot = slot(of: group) { change(&replicas[slot]) }
    }

    /// Adds the replica to the node, unless it already has it. Throws if the replica was removed, or if the node has
    /// another replica of the group.
    mutating func create(_ new: SimulatedReplica) throws(DatabaseError) {
        guard !removed.contains(new.id) else {
            throw DatabaseError(.fenced, "replica \(new.id) was removed")
        }
        guard let existing = replica(of: new.group) else {
            return replicas.insert(new, at: insertionSlot(of: new.group))
        }
        guard existing.id == new.id else {
            throw DatabaseError(.refused, "the node has another replica of group \(new.group)")
        }
    }

    mutating func remove(_ replica: ReplicaID) {
        replicas.removeAll { $0.id == replica }
        removed.insert(replica)
    }

    // MARK: Disks

    /// A disk is full if it has less than this many bytes free, or less than a 32nd of its size if that is smaller.
    private static let freeBytesMin: UInt64 = 1 << 30

    /// Returns the node's disk reports, given the bytes of records that each disk holds now.
    func disks(holding bytes: [UInt64]) -> [DiskReport] {
        disks.indices.map { index in
            // Disks on one file system share its free space.
            let system = disks[index].fileSystem
            let sharing = disks.indices.filter {
                $0 == index || system != 0 && disks[$0].fileSystem == system
            }
            let before = sharing.reduce(disks[index].freeBytes) { $0 + bytesBefore[$1] }
            let taken = sharing.reduce(UInt64(0)) { $0 + bytes[$1] }
            var disk = disks[index]
            disk.freeBytes = isFull ? 0 : min(before - min(taken, before), disk.totalBytes)
            let data = disk.dataBytes + bytes[index]
            disk.dataBytes = data - min(data, bytesBefore[index])
            if hasFailedDisks { disk.state = .failed }
            if disk.state == .healthy, disk.totalBytes > 0,
                disk.freeBytes < min(Self.freeBytesMin, disk.totalBytes / 32)
            {
                disk.state = .full
            }
            return disk
        }
    }
}
