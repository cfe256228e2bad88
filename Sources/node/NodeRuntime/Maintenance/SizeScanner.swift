import KVBase
import NodeCore
import ShardCore
import StorageAPI

/// Scans the shards that are led here, and keeps their latest size reports. `StoreSizes` decides what is read.
final class SizeScanner {
    private let context: NodeContext
    private let replicas: any ReplicaLookup
    private let expiries: ExpirySweep
    private(set) var reports = SortedRecords<ShardID, ShardReport>()
    /// The shards whose reports have changed since the last heartbeats.
    private(set) var changed: [ShardID] = []
    /// Groups with a step that waits for the disk's scheduler or is under way.
    private var busy: Set<GroupID> = []

    init(_ context: NodeContext, replicas: any ReplicaLookup, expiries: ExpirySweep) {
        (self.context, self.replicas, self.expiries) = (context, replicas, expiries)
    }

    private func record(_ report: ShardReport) {
        guard reports[report.shard] != report else { return }
        reports.set(report, for: report.shard)
        changed.append(report.shard)
    }

    /// Removes the size report of a shard that has left its group. Keeps a report with an epoch above `epoch`, which
    /// comes from the shard's new group on this node.
    func forget(_ shard: ShardID, through epoch: Epoch) {
        if let known = reports[shard], known.epoch <= epoch { reports.remove(shard) }
    }

    /// Clears `changed`. Call it after heartbeats have carried the changed reports.
    func forgetChanges() { changed.removeAll(keepingCapacity: true) }

    /// Starts the scans that are due. Call it every second.
    func tick(disks: [Disk]) {
        let time = Timestamp(milliseconds: context.versionTime / 1_000_000)
        var expiring: [Int: SweepWork] = [:]
        for replica in replicas.all {
            let store = replica.store
            guard replica.isLeader, !replica.isFailed else {
                store.sizes.tickAsFollower()
                continue
            }
            store.sizes.track(store.state, in: store.id)
            store.sizes.tick(at: time)
            expiring[replica.disk.index, default: SweepWork()].add(store.sizes.takeExpiringWrites())
            publishSizes(of: replica)
            requestStep(of: replica)
        }
        for disk in disks {
            disk.scheduler.observe(expiringWrites: expiring[disk.index] ?? SweepWork())
        }
    }

    /// Reports a fenced shard's size without a scan. A move's time estimate needs it, and a scan can take as long as
    /// the copy.
    func publishSize(ofFenced shard: ShardID, in replica: any HostedReplica) {
        let store = replica.store
        store.sizes.track(store.state, in: store.id)
        store.sizes.reportInheritedSize(of: shard)
        publishSizes(of: replica)
    }

    private func isScanned(_ replica: any HostedReplica) -> Bool {
        replica.isLeader && !replica.isFailed && replicas.replica(of: replica.group) === replica
    }

    /// Requests the group's next scan step from the disk's scheduler, whose queue makes groups take turns.
    private func requestStep(of replica: any HostedReplica) {
        guard replica.store.sizes.isScanning, isScanned(replica),
            busy.insert(replica.group).inserted
        else { return }
        replica.disk.scheduler.request(.scan) { [unowned self] grant in
            do throws(DatabaseError) {
                try runStep(of: replica, bytesMax: grant.bytes)
            } catch {
                busy.remove(replica.group)
                replica.disk.report(error)
            }
        }
    }

    /// Runs one scan step off the loop, on a fresh engine view, so that no view retains disk space for long.
    private func runStep(of replica: any HostedReplica, bytesMax: Int) throws(DatabaseError) {
        guard isScanned(replica) else { return endStep(of: replica, []) }
        let store = replica.store
        store.sizes.track(store.state, in: store.id)
        let scans = store.sizes.nextScans(bytesMax: bytesMax)
        publishSizes(of: replica)
        guard !scans.isEmpty else { return endStep(of: replica, []) }
        let view = try store.engine.snapshot()
        context.jobs.fetch(on: replica.disk.scanner) {
            defer { view.release() }
            return SegmentScan.read(scans, from: view, bytesMax: bytesMax)
        } then: { [unowned self] (attempted: [SegmentScan]) in
            endStep(of: replica, attempted)
        }
    }

    private func endStep(of replica: any HostedReplica, _ scans: [SegmentScan]) {
        let bytes = scans.reduce(0) { $0 + $1.chargedBytes }
        replica.disk.scheduler.charge(
            .scan, bytes: bytes, cost: replica.store.sizes.charge(forReading: bytes))
        for scan in scans { replica.store.sizes.didScan(scan) }
        busy.remove(replica.group)
        requestStep(of: replica)
    }

    /// Records the replica's new size reports, and queues expiry sweeps. A moving shard keeps its last size until it is
    /// copied.
    private func publishSizes(of replica: any HostedReplica) {
        for finding in replica.store.sizes.takeFindings() {
            let (id, epoch) = (finding.report.shard, finding.report.epoch)
            // The new owner may be led here too, and have reported already.
            let isFenced = replica.store.state.shards[id]?.phase != .owned
            if isFenced, reports[id]?.epoch ?? .none > epoch { continue }
            record(finding.report)
            if finding.needsSweep { expiries.add(finding.report.shard, of: replica) }
        }
    }
}
