import KVBase
import NodeCore
import RPC

/// Connects the tasks that scan, verify and clean up a node's stores. Each runs in steps that a disk's scheduler
/// grants, or that are short enough for the event loop.
final class Maintenance {
    let garbage = GarbageCollector()
    let tombstones: TombstoneSweep
    let sizes: SizeScanner
    let keySizes: KeySizeReporter
    let digests: ShardDigests
    let scrubs: ScrubScheduler
    let pages: PageSweep
    private let disks: [Disk]
    private let context: NodeContext
    private let replicas: any ReplicaLookup

    init(_ context: NodeContext, replicas: any ReplicaLookup, disks: [Disk]) {
        (self.disks, self.context, self.replicas) = (disks, context, replicas)
        tombstones = TombstoneSweep(replicas: replicas, jobs: context.jobs)
        sizes = SizeScanner(
            context, replicas: replicas, expiries: ExpirySweep(context, replicas: replicas))
        keySizes = KeySizeReporter(context, replicas: replicas, sizes: sizes)
        digests = ShardDigests(context, replicas: replicas)
        scrubs = ScrubScheduler(context, disks: disks)
        pages = PageSweep(context, replicas: replicas)
    }

    /// Continues the size scan, the key size reports and the page sweep of the shards that this node leads. Call it
    /// every second.
    func scanShards() {
        sizes.tick(disks: disks)
        keySizes.step()
        pages.tick()
        correctGroupTimes()
    }

    /// Makes leaders whose group time is ahead log an entry, which corrects it even if the group is idle.
    private func correctGroupTimes() {
        guard context.formatVersion >= .loggedTime, let time = context.clock.establishedTime else {
            return
        }
        let clock = Timestamp(milliseconds: time / 1_000_000)
        for replica in replicas.all where replica.isLeader && replica.isRaftGroup {
            if EntryTime.needsCorrection(replica.store.state.time, clock: clock), replica.mayCopy {
                replica.logMark(nil)
            }
        }
    }
}
