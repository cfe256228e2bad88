// What is known of the shards that a restore or a drill works on. Lost with the controller: the next one repeats the commands,
// which changes nothing.

import KVBase
import ShardCore

struct RestoreProgress: Sendable {
    struct Part: Sendable {
        enum Phase: Sendable {
            /// The group is told to take the shard, and its records from the backup; or that it has none.
            case taking
            case copying
            case verifying
            case finishing
            /// The restore is given up: the group is told not to take the shard any more.
            case declining
        }

        let shard: ShardID
        /// At which moment it is restored, and of a drill what its records are to be; nil: as the work says.
        var proof: ShardRestorePoint?
        var phase: Phase
        /// When the phase began.
        var since = Instant.origin
        /// Commands of this phase, the newest last: any success counts.
        var sent: [UInt64] = []
        var sendAgainAt = Instant.origin
        var isConfirmed = false
        /// Digests count that were made of this epoch, above this place of the log.
        var verified: (epoch: Epoch, above: LogIndex)?
        /// The owner that was last told to read a quorum shard from the backup.
        var reader: ReplicaID?
        /// How often digests were asked for in vain.
        fileprivate(set) var vainDigests = 0

        /// Whether digests are to be asked for again. That ends those which are under way, so each time they get twice as
        /// long: a large shard needs minutes.
        func lacksDigests(_ patience: Nanoseconds, now: Instant) -> Bool {
            now - since >= patience * (4 << UInt64(min(vainDigests, 8)))
        }

        init(_ shard: ShardID, _ phase: Phase, proof: ShardRestorePoint? = nil) {
            self.shard = shard
            self.phase = phase
            self.proof = proof
        }
    }

    /// The next one last.
    var waiting: [Part]
    private(set) var underWay = SortedRecords<ShardID, Part>()
    /// What live shards hold, as a drill has found it, with their epochs.
    var proofs = SortedRecords<ShardID, (epoch: Epoch, proof: ShardRestorePoint)>()
    /// That were restored; nil when a controller before this one saw some of them.
    var records: UInt64?
    /// Of the shards that are whole.
    var bytes: UInt64 = 0

    init(_ parts: [Part], countsRecords: Bool = false) {
        waiting = parts.reversed()
        records = countsRecords ? 0 : nil
    }

    var parts: [Part] { Array(underWay.elements) }

    /// That are under way.
    var commands: [UInt64] { underWay.elements.flatMap(\.sent) }

    /// Shards that receive slices now.
    var copyingCount: Int { underWay.elements.count { $0.phase == .copying } }

    var isDone: Bool { waiting.isEmpty && underWay.isEmpty }

    /// About when the last copy ended; nil while a shard is still to be copied.
    var copiedAt: Instant? {
        let isCopied = parts.allSatisfy { $0.phase == .verifying || $0.phase == .finishing }
        return waiting.isEmpty && isCopied ? parts.map(\.since).max() : nil
    }

    /// How much of `total` takes time to verify beyond the measured rate. Once a shard is finished, that rate includes
    /// the verifications between copies, and only the last ones remain.
    func bytesToVerify(of total: UInt64) -> UInt64 {
        guard bytes > 0 else { return total }
        return (total - min(total, bytes)).share(
            UInt64(underWay.count), of: UInt64(underWay.count + waiting.count))
    }

    mutating func begin(_ part: Part, now: Instant) {
        var part = part
        part.since = now
        underWay.set(part, for: part.shard)
    }

    mutating func update(_ shard: ShardID, _ body: (inout Part) -> Void) {
        underWay.update(shard, body)
    }

    /// Goes on to the next phase. Returns the commands of which the outcomes count no more.
    mutating func enter(_ phase: Part.Phase, _ shard: ShardID, now: Instant) -> [UInt64] {
        var ended: [UInt64] = []
        underWay.update(shard) { part in
            ended = part.sent
            part.vainDigests = phase == .verifying && part.phase == phase ? part.vainDigests + 1 : 0
            part.sent = []
            part.phase = phase
            part.since = now
            part.sendAgainAt = .origin
            part.isConfirmed = false
            part.verified = nil
        }
        return ended
    }

    /// Digests will be requested again. Returns the commands whose outcomes no longer count.
    mutating func restartVerifications(now: Instant) -> [UInt64] {
        let verifying = parts.filter { $0.phase == .verifying }
        for part in verifying { begin(Part(part.shard, .verifying, proof: part.proof), now: now) }
        return verifying.flatMap(\.sent)
    }

    /// Returns the commands of which the outcomes count no more.
    mutating func end(_ shard: ShardID) -> [UInt64] { underWay.remove(shard)?.sent ?? [] }
}
