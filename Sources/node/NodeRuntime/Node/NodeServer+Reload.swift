// What a running node takes over when its settings are read again.

import Configuration
import KVBase
import NodeCore
import ShardCore

extension NodeServer {
    func reload(_ wanted: Settings) {
        context.settings.follow(wanted)
        context.times.slowBound.duration = context.settings.slowRequest
        applyCopyLimit()
    }

    /// Called when this node's `copy.rate` or the cluster's may have changed.
    func applyCopyLimit() {
        let limit = controllers.copyLimit.combined(
            withNodeLimit: context.settings.copyBytesPerSecond)
        for disk in disks { disk.scheduler.setLimit(limit) }
    }
}
