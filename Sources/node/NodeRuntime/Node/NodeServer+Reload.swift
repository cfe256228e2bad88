// What a running node takes over when its settings are read again.

import Configuration
import KVBase
import NodeCore
import ShardCore

extension NodeServer {
    func reload(_ wanted: Settings) {
        settings.follow(wanted)
        times.slowBound.duration = settings.slowRequest
        applyCopyLimit()
    }

    /// Called when this node's `copy.rate` or the cluster's may have changed.
    func applyCopyLimit() {
        let limit = controllers.copyLimit.combined(withNodeLimit: settings.copyBytesPerSecond)
        for disk in disks { disk.scheduler.setLimit(limit) }
    }
}
