// What a running node takes over when its settings are read again.

import Configuration
import KVBase
import NodeCore
import ShardCore

extension NodeServer {
    func reload(_ wanted: Settings) {
        settings.follow(wanted)
        times.slowBound.duration = settings.slowRequest
        for disk in disks { disk.scheduler.setLimit(settings.copyBytesPerSecond) }
    }
}
