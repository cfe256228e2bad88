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

    init(_ context: NodeContext, replicas: any ReplicaLookup, disks: [Disk]) {
        self.disks = disks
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
    }
}
