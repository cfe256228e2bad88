// Forgetting the tombstones of shards whose copy is finished: they mean nothing any more.
//
// Each replica does so in its own time; comparisons of replicas leave such tombstones out.

import EventLoop
import KVBase
import NodeCore
import ShardCore
import StorageAPI

extension NodeServer {
    /// Called every tick: finds the tombstones in the next piece of the oldest sweep.
    func sweep() {
        let began = now
        guard tombstones.isDue(at: began) else { return }
        guard
            let replica = replicas.elements.first(where: {
                !$0.store.sweeps.isEmpty && !$0.isFailed
            }),
            !replica.isInstallingSnapshot
        else { return tombstones.findNothing(at: began) }
        tombstones.begin()
        replica.disk.scheduler.request(.scan) { [unowned self] _ in sweepPiece(of: replica) }
    }

    private func sweepPiece(of replica: GroupReplica) {
        let (store, began) = (replica.store, now)
        guard replicas[replica.group] === replica, !replica.isFailed, !replica.isInstallingSnapshot,
            !store.sweeps.isEmpty
        else { return tombstones.findNothing(at: began) }
        let id = store.id
        let disk = replica.disk
        do throws(DatabaseError) {
            let slice = SweepSlice(store.sweeps[0], try store.engine.snapshot()) { $0.isTombstone }
            surveys.run(on: disk.surveyor, slice.find) { [unowned self] in
                tombstones.end(since: began, at: now, isStrained: times.isStrained)
                guard replicas[replica.group] === replica, !replica.isFailed,
                    !replica.isInstallingSnapshot, store.id == id
                else { return }
                let result = slice.take()
                disk.scheduler.charge(.scan, bytes: result.bytesRead)
                do throws(DatabaseError) {
                    if let failure = result.failure { throw failure }
                    try store.forgetTombstones(result.found.map(\.key), next: result.next)
                } catch {
                    disk.report(error)
                }
            }
        } catch {
            tombstones.findNothing(at: began)
            disk.report(error)
        }
    }
}
