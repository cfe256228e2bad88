// Reserves disk space for an incoming snapshot, if necessary by dropping the replica's old records.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import StorageAPI
import SystemdSupport

final class SnapshotSpace {
    private unowned let replica: any SnapshotReceiving
    private let context: NodeContext
    /// Returns the disk space, in bytes, that each other replica on the disk has reserved for an incoming snapshot.
    private let otherClaims: () -> [UInt64]
    private var admission = SnapshotAdmission()
    private var measurement: StoreMeasurement?
    private var unusablePages = UnusablePages()
    /// The number of incoming snapshots that have reserved space on this disk, including this one.
    private(set) var snapshotCount = 1
    /// Whether the old records are being dropped to make room. The replica must not take entries or vote meanwhile.
    private(set) var isDroppingRecords = false

    init(
        _ replica: any SnapshotReceiving, _ context: NodeContext,
        otherClaims: @escaping () -> [UInt64]
    ) {
        (self.replica, self.context, self.otherClaims) = (replica, context, otherClaims)
    }

    /// The needed and available bytes while the snapshot does not fit on the disk; otherwise nil.
    var shortage: SpaceShortage? { admission.shortage }

    /// Whether the snapshot has reserved space, and some will be left after `bufferedBytes` are written. The disk's other
    /// incoming snapshots are assumed to buffer as much.
    func allowsPull(after bufferedBytes: Int) -> Bool {
        admission.allowsPull(room: measureRoom(), bufferedBytes: bufferedBytes * snapshotCount)
    }

    var claimedBytes: UInt64 { admission.claimedBytes }

    func release() {
        (admission, measurement, unusablePages) = (SnapshotAdmission(), nil, UnusablePages())
    }

    /// Decides whether the snapshot copy has enough disk space. If not, it may free some, even by dropping the
    /// replica's old records. Call it for each received lease, so that `lease.hasMajority` is current.
    func review(_ lease: SnapshotLease, for copy: SnapshotCopy) {
        let disk = replica.disk
        let claims = otherClaims().filter { $0 > 0 }
        snapshotCount = claims.count + 1
        let wasShort = shortage != nil
        var room = measureRoom()
        if !wasShort { measurement = nil }
        if wasShort, !unusablePages.awaitsReader { room.oldBytes = measureOldRecords() }
        let stored = replica.store.engine.estimatedBytes(in: [StorageLayout.records(copy.store)])
        admission.review(
            lease, room: room, copiedBytes: stored?.first ?? copy.plan.pulled.bytes,
            otherClaims: claims.reduce(0, +), now: context.now)
        if let shortage, !wasShort {
            context.log.warning(
                "not enough free space: an incoming snapshot does not fit on the disk",
                [
                    LogField("group", replica.group), LogField("path", disk.path),
                    LogField("needed_bytes", shortage.neededBytes),
                    LogField("available_bytes", shortage.availableBytes),
                ])
        }
        if admission.shouldReleaseSpace { disk.releaseUnusedSpace(of: replica.store.engineKind) }
        if admission.shouldDropRecords { dropRecords() }
    }

    private func measureRoom() -> SnapshotCapacity {
        let disk = replica.disk
        var room = SnapshotCapacity()
        room.freeBytes = disk.size.freeBytes
        room.reservedBytes =
            DiskSpace.floor(of: disk.size.totalBytes) + disk.engineFigures.unflushedBytes
        if replica.store.engineKind == .btree {
            let statistics = replica.store.engine.statistics
            room.engineKeepsSpace = true
            room.reusableBytes = statistics.diskBytes - statistics.liveBytesOnDisk
            room = unusablePages.subtracting(
                from: room, fileBytes: statistics.diskBytes, oldestReader: statistics.oldestView)
        }
        return room
    }

    /// Estimates the bytes that dropping the replica's records would free. Returns 0 while garbage or log segments are
    /// being deleted, which may make room by itself.
    private func measureOldRecords() -> UInt64 {
        let store = replica.store
        guard store.state.shards.count > 0, store.garbage.isEmpty, !replica.disk.logTrims.isAwaited
        else { return 0 }
        if let estimate = store.estimatedDiskBytes { return estimate }
        if measurement?.store != store.id {
            measurement = StoreMeasurement(of: store, on: replica.disk, jobs: context.jobs)
        }
        return measurement?.bytes ?? 0
    }

    /// Drops the replica's records to make space. The replica then votes as if it still had its log, and does not
    /// campaign. The engine's change becomes durable before the log's, and a restart in between finds
    /// `Restart.engineBehind`.
    private func dropRecords() {
        let (store, disk) = (replica.store, replica.disk)
        let (last, membership) = (replica.core.lastPosition, replica.core.membership)
        let owed = replica.core.hasLostEntries ? replica.core.owed ?? last : last
        context.log.warning(
            "dropping the replica's outdated records to make room for a snapshot",
            [LogField("group", replica.group), LogField("path", disk.path)])
        disk.releaseReserves()
        let empty = disk.allocateStore()
        do throws(DatabaseError) {
            try store.recordOwed(owed)
            try replica.dropRecords(of: membership, in: empty) { [unowned self] in
                isDroppingRecords = false
            }
            (isDroppingRecords, measurement) = (true, nil)
        } catch {
            disk.report(error)
        }
    }
}
