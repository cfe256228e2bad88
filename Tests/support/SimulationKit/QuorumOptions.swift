// What one simulated run of a table without a leader is like: drawn from the seed before anything else.

import KVBase
import QuorumCore

/// A fault in the driver, not in the core, that the run must notice: proof that it can.
public enum QuorumCanary: String, Sendable, CaseIterable {
    /// A read answers with what a single owner may hold.
    case unconfirmedRead
    /// A write takes its sequencer by the clock alone.
    case unaskedWrite
    /// Tombstones go after a while.
    case purgeByAge
    /// Owners count as alike without having been compared.
    case unprovenFloor
    /// An owner without a record answers with what it has sealed, as if that were agreed.
    case sealedForMissing
    /// A late write is taken although its key was forgotten.
    case writeBelowFloor
    /// A new owner is filled from one of the others.
    case oneSource
    /// Replicas answer to placements other than their own.
    case anyEpoch
    /// Replicas answer before it is on the disk.
    case lyingDisk
    /// With `CONFLICTS KEEP` the other owners get a new value without the rest of its record.
    case valueAlone
}

struct QuorumOptions {
    var policy: QuorumPolicy
    var delayMax: UInt64
    var lossPercent: UInt64
    /// Messages that come again, up to 15 s late.
    var straysPercent: UInt64
    var diskMax: UInt64
    /// Between two looks of a router at the map.
    var mapMax: UInt64
    var faultMax: UInt64
    /// Clocks are wrong by up to this much, either way.
    var skewMax: UInt64
    var losesDisks: Bool
    /// Substitutes have no room for so many of the hints that they are sent.
    var fullPercent: UInt64
    /// An owner is replaced at about one in so many looks of the controller, without need; nil: never.
    var moveOdds: UInt64?
    /// Rounds that let tombstones go, and deliveries of hints, while there are faults. Else new owners are filled
    /// and nothing more.
    var hasUpkeep = true

    init(canary: QuorumCanary?, random: inout SeededRandom) {
        func pick<T>(_ choices: [T]) -> T { choices[Int(random.below(UInt64(choices.count)))] }
        let sizes = [(3, 2, 2), (3, 2, 2), (5, 3, 3), (5, 2, 4), (3, 1, 3)]
        let (copies, writes, reads) = canary == nil ? pick(sizes) : sizes[0]
        let kind = random.below(8)
        policy = QuorumPolicy(
            copies: copies, writes: writes, reads: reads, conflicts: kind >= 5 ? .keep : .last,
            isSloppy: kind == 4 || kind == 7)
        delayMax = pick([3, 10, 40])
        lossPercent = pick([0, 2, 15])
        straysPercent = pick([0, 2, 10])
        diskMax = pick([2, 15])
        mapMax = pick([50, 400, 3_000])
        faultMax = pick([200, 1_000])
        skewMax = pick([0, 20, 5_000])
        // One copy of an acknowledged write is left, and as many owners as a new one is filled from.
        losesDisks = writes >= 2 && reads < copies && !policy.isSloppy && random.chance(1, in: 2)
        moveOdds = pick([nil, 50, 400])
        fullPercent = pick([0, 50])
        guard let canary else { return }
        policy.conflicts = canary == .valueAlone ? .keep : .last
        policy.isSloppy = false
        lossPercent = 15
        straysPercent = 10
        faultMax = 200
        skewMax = 5_000
        switch canary {
        case .oneSource:
            hasUpkeep = false
            moveOdds = 50
        case .anyEpoch:
            hasUpkeep = false
            moveOdds = 50
            mapMax = 3_000
        case .lyingDisk: diskMax = 15
        case .writeBelowFloor:
            // A late message is of its epoch.
            moveOdds = nil
            losesDisks = false
        default: break
        }
    }
}
