// Forgetting the tombstones of shards whose copy is finished: they mean nothing any more.
//
// Each replica does so in its own time; comparisons of replicas leave such tombstones out.

import KVBase
import NodeCore

/// Removes the tombstones that finished shard copies have left. Each disk has one step at a time.
final class TombstoneSweep {
    private let replicas: any ReplicaLookup
    private let jobs: Completions
    /// The indexes of the disks that have a step under way.
    private var busyDisks: Set<Int> = []

    init(replicas: any ReplicaLookup, jobs: Completions) {
        self.replicas = replicas
        self.jobs = jobs
    }

    /// Starts removing tombstones on the disk, unless a step is already under way there. Steps continue until the disk
    /// has nothing left to sweep, or one fails. Call it every second.
    func resume(on disk: Disk) {
        guard nextReplica(on: disk) != nil, busyDisks.insert(disk.index).inserted else { return }
        disk.scheduler.request(.scan) { [unowned self] grant in
            guard let replica = nextReplica(on: disk) else { return endStep(on: disk) }
            do throws(DatabaseError) {
                try sweep(replica, grant)
            } catch {
                endStep(on: disk)
                disk.report(error)
            }
        }
    }

    private func nextReplica(on disk: Disk) -> (any HostedReplica)? {
        replicas.all.first { $0.disk === disk && needsSweep($0) }
    }

    private func needsSweep(_ replica: any HostedReplica) -> Bool {
        !replica.store.sweeps.isEmpty && !replica.isFailed && !replica.isInstallingSnapshot
            && replicas.replica(of: replica.group) === replica
    }

    private func sweep(_ replica: any HostedReplica, _ grant: IOGrant) throws(DatabaseError) {
        let (store, disk) = (replica.store, replica.disk)
        let (range, view) = (store.sweeps[0], try store.engine.snapshot())
        jobs.fetch(on: disk.scanner) {
            SweepSlice(range, view, grant: grant) { $0.isTombstone }
        } then: { [unowned self] (slice: SweepSlice) in
            endStep(on: disk, slice.work)
            guard needsSweep(replica), store.sweeps[0] == range else { return }
            do throws(DatabaseError) {
                if let failure = slice.failure { throw failure }
                try store.forgetTombstones(slice.found.map(\.key), next: slice.next)
                resume(on: disk)
            } catch {
                disk.report(error)
            }
        }
    }

    private func endStep(on disk: Disk, _ work: SweepWork = SweepWork()) {
        disk.scheduler.charge(.scan, bytes: work.bytes, cost: work.cost)
        busyDisks.remove(disk.index)
    }
}
