// Limits under which a few kilobytes need several appends, batches, slices and spill files.

import KVBase
import ReplicationCore

@testable import NodeRuntime

extension NodeLimits {
    static func small(_ random: inout SeededRandom) -> NodeLimits {
        var limits = NodeLimits()
        limits.tuning.appendEntriesMax = 8
        limits.tuning.appendsInFlightMax = 4
        limits.tuning.restoreBytesMax = 4 << 10
        limits.tuning.spillSegmentBytes = 8 << 10
        limits.applyBytesMax = 256 << random.below(6)
        limits.backlogBytesMax = 64 << 10
        limits.grantBytesMax = 128 << random.below(5)
        limits.sliceBytesMax = 128 << random.below(5)
        limits.loggedCopyBytesMax = 32 << random.below(5)
        limits.laneTurnBytesMin = 1 << random.below(9)
        return limits
    }
}
