// One node of a simulated fleet: who it is, what it holds, and its disks.

import ControllerCore
import KVBase
import ShardCore

public struct SimulatedNode: Sendable {
    struct Held: Sendable {
        var group: GroupID
        var replica: ReplicaID
        /// Place of the data directory.
        var disk: UInt8
    }

    public internal(set) var id: NodeID = .none
    var cluster: UInt64 = 0
    public let name: String
    public let zone: String
    public let isSpare: Bool
    /// Another one each time that it comes back.
    var connection: ConnectionID
    let rpcAddress: String
    let adminAddress: String
    var sequence: UInt64 = 0
    public internal(set) var isDead = false
    /// Its disks take nothing more.
    var isFull = false
    /// One of each group at most.
    var replicas = SortedRecords<GroupID, Held>()
    /// As they were when it came, and how many bytes of records its replicas had there then.
    var disks: [DiskReport]
    var bytesBefore: [UInt64]

    init(
        name: String, zone: String, isSpare: Bool, connection: ConnectionID, rpcAddress: String,
        adminAddress: String, disks: [DiskReport]
    ) {
        self.name = name
        self.zone = zone
        self.isSpare = isSpare
        self.connection = connection
        self.rpcAddress = rpcAddress
        self.adminAddress = adminAddress
        self.disks = disks
        bytesBefore = disks.map { _ in 0 }
    }

    func registration(level: FormatVersion) -> NodeRegistration {
        var registration = NodeRegistration(
            node: id, cluster: cluster, incarnation: connection.number, name: name,
            rpcAddress: rpcAddress, adminAddress: adminAddress, zone: zone, isSpare: isSpare,
            diskPaths: disks.map(\.path))
        registration.levels = .own(from: level)
        return registration
    }

    func reports(in groups: SortedRecords<GroupID, SimulatedGroup>, now: Instant) -> [ReplicaReport]
    {
        replicas.elements.map { held in
            let group = groups[held.group]
            let learner = group?.learners.first { $0.place.replica == held.replica }
            let isVoter = group?.voters.contains { $0.replica == held.replica } ?? false
            let leads = group?.leader == held.replica
            // Whoever is neither has nothing yet.
            let isWhole = isVoter || learner?.copy.isWhole(now) ?? false
            let last = isWhole ? group?.index ?? .none : .none
            let term = group?.term ?? .none
            return ReplicaReport(
                group: held.group, replica: held.replica,
                role: leads ? .leader : isVoter ? .follower : .learner,
                state: learner == nil || isWhole ? .active : .restoring, term: term,
                lastTerm: isWhole ? term : .none, lastIndex: last, commit: last, applied: last,
                leader: group?.leader ?? .none, isServing: leads,
                members: leads ? Self.members(of: group, now: now) : [])
        }
    }

    private static func members(of group: SimulatedGroup?, now: Instant) -> [MemberReport] {
        guard let group else { return [] }
        return group.voters.map {
            MemberReport(
                replica: $0.replica, role: .voter, match: group.index, snapshotBytes: nil)
        }
            + group.learners.map { learner in
                let isWhole = learner.copy.isWhole(now)
                return MemberReport(
                    replica: learner.place.replica, role: .learner,
                    match: isWhole ? group.index : .none,
                    snapshotBytes: isWhole ? nil : learner.copy.bytes(now))
            }
    }

    func digests(in groups: SortedRecords<GroupID, SimulatedGroup>) -> [ShardDigest] {
        replicas.elements.flatMap { held in
            (groups[held.group]?.digests ?? []).map { digest in
                var own = digest
                own.replica = held.replica
                return own
            }
        }
    }

    /// Less than this is free on a full disk.
    private static let roomMin: UInt64 = 1 << 30

    /// The disks, given what the replicas on each have now.
    func disks(holding bytes: [UInt64]) -> [DiskReport] {
        disks.indices.map { place in
            // What lies on one file system takes from the same room.
            let system = disks[place].fileSystem
            let sharing = disks.indices.filter {
                $0 == place || system != 0 && disks[$0].fileSystem == system
            }
            let before = sharing.reduce(disks[place].freeBytes) { $0 + bytesBefore[$1] }
            let taken = sharing.reduce(UInt64(0)) { $0 + bytes[$1] }
            var disk = disks[place]
            disk.freeBytes = isFull ? 0 : min(before - min(taken, before), disk.totalBytes)
            let data = disk.dataBytes + bytes[place]
            disk.dataBytes = data - min(data, bytesBefore[place])
            if disk.state == .healthy, disk.totalBytes > 0,
                disk.freeBytes < min(Self.roomMin, disk.totalBytes / 32)
            {
                disk.state = .full
            }
            return disk
        }
    }
}
