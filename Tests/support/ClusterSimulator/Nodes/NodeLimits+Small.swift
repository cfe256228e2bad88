// Limits under which a few kilobytes need several appends, batches, slices and spill files.

import KVBase
import ReplicationCore

@testable import NodeRuntime

extension NodeLimits {
    static func small(_ random: inout SeededRandom) -> NodeLimits {
        var limits = NodeLimits()
        limits.tuning.appendEntriesMax = 8
        limits.tuning.appendsInFlightMax = 4
        limits.tuning.replayBytesMax = 2 << 10
        limits.tuning.restoreBytesMax = 4 << 10
        limits.tuning.spillSegmentBytes = 8 << 10
        limits.applyBytesMax = 256 << random.below(6)
        limits.singleCommitBytesMax = limits.applyBytesMax
        limits.commitPartBytesMax = 1 << 10
        limits.backlogBytesMax = 64 << 10
        limits.grantBytesMax = 64 << random.below(6)
        limits.sliceBytesMax = 64 << random.below(6)
        // Most simulated shards hold a few hundred bytes.
        limits.loggedCopyBytesMax = random.below(5) == 0 ? 512 : 0
        limits.laneTurnBytesMin = 1 << random.below(9)
        // A simulated evaluation counts 10 microseconds for each record, so many programs need a worker.
        limits.programSlice.cpuTime = .microseconds(10 << random.below(6))
        limits.backupPageBytesMax = 2 << 10
        limits.backupChangedBytesMin = 1 << 10
        // Clients keep most groups busy, so only a short pause lets them sleep. Nodes may differ, since the longest
        // pause is below the election timeout. Runs with the default limits cover a longer one.
        limits.tuning.sleepInterval = .milliseconds(5 << random.below(9))
        return limits
    }
}
