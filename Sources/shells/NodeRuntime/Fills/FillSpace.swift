// Room for a fill on the target's disk, if necessary at the cost of the replica's old records.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

final class FillSpace {
    /// Asked for even when the estimate of the group's size is used up.
    private static let neededBytesMin: UInt64 = 1 << 20
    /// A shorter lack of room, as during a compaction, costs no records.
    private static let dropAfter = Nanoseconds.seconds(3)

    private unowned let replica: GroupReplica
    /// While the copy does not fit.
    private(set) var shortage: SpaceShortage?
    /// Copies that have room on this disk, including this one.
    private(set) var fillCount = 1
    /// The replica must take no entries and no votes meanwhile.
    private(set) var isDroppingRecords = false
    /// What other fills must leave to this one; 0 while it has no room.
    private var claimedBytes: UInt64 = 0
    private var droppableSince: Instant?

    init(_ replica: GroupReplica) { self.replica = replica }

    /// Between two reviews a fast copy can use up a small disk.
    var allowsPull: Bool { claimedBytes > 0 && room.availableBytes > 0 }

    func release() { (shortage, claimedBytes, droppableSince) = (nil, 0, nil) }

    /// Called with each lease, so that its word about the majority is fresh.
    func review(_ lease: FillLease, copiedBytes: UInt64) {
        let (node, disk) = (replica.node, replica.disk)
        let claims = node.replicas.elements.filter { $0.disk === disk && $0 !== replica }
            .map(\.fills.space.claimedBytes).filter { $0 > 0 }
        fillCount = claims.count + 1
        var room = room
        room.neededBytes = max(
            Self.neededBytesMin, lease.groupBytes - min(lease.groupBytes, copiedBytes))
        let available = room.availableBytes - min(room.availableBytes, claims.reduce(0, +))
        guard room.neededBytes > available else {
            release()
            claimedBytes = room.neededBytes
            return
        }
        if shortage == nil {
            node.log.warning(
                "a snapshot does not fit on the disk",
                [
                    LogField("group", replica.group), LogField("path", disk.path),
                    LogField("needed_bytes", room.neededBytes),
                    LogField("available_bytes", available),
                ])
        }
        claimedBytes = 0
        shortage = SpaceShortage(neededBytes: room.neededBytes, availableBytes: available)
        room.oldBytes = oldBytes(ofGroup: lease.groupBytes)
        // Other fills free their old records when they end.
        guard room.verdict == .fitsWithoutOldRecords, claims.isEmpty, lease.hasMajority,
            !lease.isPaused, replica.store.garbage.isEmpty
        else {
            droppableSince = nil
            return
        }
        let since = droppableSince ?? node.now
        droppableSince = since
        if node.now - since >= Self.dropAfter { dropRecords() }
    }

    private var room: FillRoom {
        let disk = replica.disk
        var room = FillRoom()
        room.freeBytes = disk.size.freeBytes
        room.reservedBytes =
            DiskSpace.floor(of: disk.size.totalBytes) + disk.engineFigures.unflushedBytes
        if replica.store.engineKind == .btree {
            let statistics = replica.store.engine.statistics
            room.engineKeepsSpace = true
            room.reusableBytes = statistics.diskBytes - statistics.liveBytesOnDisk
        }
        return room
    }

    /// Where the engine cannot tell, the replica is taken to be as large as its group.
    private func oldBytes(ofGroup groupBytes: UInt64) -> UInt64 {
        let store = replica.store
        guard store.state.shards.count > 0 else { return 0 }
        return store.estimatedDiskBytes ?? min(groupBytes, store.engine.statistics.liveBytesOnDisk)
    }

    /// Leaves the replica as if its engine were put back from an empty copy: it votes as if it still had its log, and
    /// does not stand. The engine becomes durable first, and a start in between finds `Restart.engineBehind`.
    private func dropRecords() {
        let (store, disk) = (replica.store, replica.disk)
        let (last, membership) = (replica.core.lastPosition, replica.core.membership)
        let owed = replica.core.owesEntries ? replica.core.owed ?? last : last
        replica.node.log.warning(
            "dropping the replica's outdated records to make room for a snapshot",
            [LogField("group", replica.group), LogField("path", disk.path)])
        disk.makeRoomForDeletion()
        let empty = StoreContents(
            id: disk.allocateStore(), state: GroupState(membership: membership))
        do throws(DatabaseError) {
            try store.noteOwed(owed)
            try replica.switchStore(to: empty) { [unowned self] in
                isDroppingRecords = false
                replica.backlog.removeAll()
                replica.step(.recordsDropped(membership))
            }
            isDroppingRecords = true
        } catch {
            disk.report(error)
        }
    }
}
