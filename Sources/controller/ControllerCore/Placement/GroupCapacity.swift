import KVBase
import ShardCore

/// Compares a group's size with its disks. A replica must fit on one disk, and creating one needs
/// more space than its records.
public struct GroupCapacity: Sendable {
    /// The smallest disk size for which a capacity is computed. A smaller disk barely fits any replica, so moving
    /// shards away cannot help.
    private static let diskBytesMin = 2 * ReplicaPlacer.bytesNeeded(for: 0)

    public let group: GroupID
    /// The total size of the shards that the group owns. Copies of shards that moved away do not count, because they
    /// are deleted automatically.
    let bytes: UInt64
    /// The size of the largest replica that would fit on an empty disk as large as this group's largest disk.
    private let bytesMax: UInt64

    init?(group: GroupID, bytes: UInt64, diskBytes: UInt64, reservedPercent: UInt64) {
        guard diskBytes >= Self.diskBytesMin else { return nil }
        self.group = group
        self.bytes = bytes
        bytesMax = ReplicaPlacer.bytesFitting(
            onEmptyDiskOf: diskBytes, reservedPercent: reservedPercent)
    }

    /// The size above which the group counts as large: three quarters of `bytesMax`. That leaves time to move shards
    /// away while the group keeps growing.
    var bytesAllowed: UInt64 { bytesMax / 4 * 3 }

    var freeSpace: UInt64 { bytesAllowed - min(bytes, bytesAllowed) }

    func hasSpace(for more: UInt64) -> Bool { bytes + more <= bytesAllowed }

    var isLarge: Bool { !hasSpace(for: 0) }

    /// Text about the group's size and limit, to follow `group N` in a message.
    public var predicate: String {
        "holds \(quantity(bytes)); above \(quantity(bytesMax)), a replacement replica would "
            + "not fit on a disk of the same size"
    }
}

extension ClusterRecords {
    /// Returns how large the group is and may grow, or nil if its disks are very small or their sizes are not known.
    func capacity(of id: GroupID) -> GroupCapacity? {
        let disks = (groups[id]?.record.placements ?? []).compactMap { placement in
            nodes[placement.node]?.disks.dropFirst(Int(placement.disk)).first?.totalBytes
        }
        return GroupCapacity(
            group: id, bytes: shards.bytes(in: id), diskBytes: disks.max() ?? 0,
            reservedPercent: runtime[.disksReserved])
    }

    /// The groups that are too large, or nearly too large, for a replacement replica to fit on a disk of the same size.
    public var largeGroups: [GroupCapacity] {
        groups.elements.compactMap { capacity(of: $0.record.id) }.filter(\.isLarge)
    }
}
