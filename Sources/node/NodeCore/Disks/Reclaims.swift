import KVBase
import ShardCore

/// Schedules the work that frees the disk space of deleted key ranges. The ranges are batched into rounds, which run
/// one at a time. A round rewrites all files that its ranges touch, and so costs about the same for one shard as for
/// thousands.
public struct Reclaims: Sendable {
    public typealias Work = [EngineKind: [KeyRange]]

    /// The pause after a round is this many times the round's duration, so that short-lived tables do not keep the disk busy.
    private static let pauseFactor: UInt64 = 9
    private static let pauseMax = Nanoseconds.seconds(60)

    private var waiting: Work = [:]
    /// Whether some waiting range has not been part of any round yet.
    private var hasUntried = false
    /// Whether the disk lacked space when a waiting range was deleted. Discarding the range may have ended that.
    private var hasLacked = false
    private var round: (work: Work, began: Instant, lacksRoom: Bool, isHandedOver: Bool)?
    private var pauseEnd = Instant.origin
    private var isSaved = true

    public init() {}

    public mutating func add(_ range: KeyRange, of engine: EngineKind, lacksSpace: Bool = false) {
        // The last round found no room. This range may be the very data that it had to rewrite.
        if !hasUntried, !waiting.isEmpty { pauseEnd = .origin }
        // A database can be flushed many times between two rounds.
        if waiting[engine]?.last != range { waiting[engine, default: []].append(range) }
        (hasUntried, hasLacked) = (true, hasLacked || lacksSpace)
        isSaved = false
    }

    /// Requests a round for `engine` even if no range waits, so that the engine deletes the files that it has replaced.
    /// The pause between rounds is skipped, unless the only waiting ranges are from a failed round.
    public mutating func addSweep(of engine: EngineKind) {
        waiting[engine] = waiting[engine] ?? []
        // A round that found no room keeps its pause.
        if hasUntried || waiting.values.allSatisfy(\.isEmpty) { pauseEnd = .origin }
    }

    /// Begins a round and returns the key ranges to reclaim, by engine. Returns nil if a round is running, nothing
    /// waits, or the pause between rounds has not ended. With `lacksSpace`, the pause is skipped unless all waiting
    /// ranges have already been tried.
    public mutating func begin(at now: Instant, lacksSpace: Bool) -> Work? {
        guard round == nil, !waiting.isEmpty, now >= pauseEnd || (lacksSpace && hasUntried) else {
            return nil
        }
        round = (waiting, now, lacksSpace || hasLacked, false)
        (waiting, hasUntried, hasLacked) = ([:], false, false)
        return round?.work
    }

    /// Whether the disk has lacked space for the current round's ranges, so that the log must give up its copies of
    /// their records too.
    public var needsLogTrim: Bool { round?.lacksRoom == true }

    /// Records that a thread has taken the round, and will finish it even if the node stops.
    public mutating func handOver() { round?.isHandedOver = true }

    /// Ends the current round. The ranges of the engines in `failed` are queued again.
    public mutating func end(at now: Instant, failed: Set<EngineKind>) {
        guard let round else { return }
        self.round = nil
        isSaved = false
        waiting.merge(round.work.filter { failed.contains($0.key) }, uniquingKeysWith: +)
        // The time of a round that waited for room says nothing of its work.
        let worked = round.lacksRoom ? .zero : now - round.began
        let wouldRepeat = !failed.isEmpty && !hasUntried
        pauseEnd =
            now + (wouldRepeat ? Self.pauseMax : min(worked * Self.pauseFactor, Self.pauseMax))
    }

    /// Returns the ranges to persist so that a restart can resume reclaiming: the waiting ranges and the current
    /// round's. Returns nil if they have not changed since the last call.
    public mutating func takeUnsaved() -> Work? {
        guard !exchange(&isSaved, with: true) else { return nil }
        return waiting.merging(round?.work ?? [:], uniquingKeysWith: +)
    }

    /// Whether any part of `range` waits to be reclaimed in `engine`, or is in the current round.
    public func includes(partOf range: KeyRange, of engine: EngineKind) -> Bool {
        (waiting[engine, default: []] + (round?.work[engine] ?? [])).contains(where: range.overlaps)
    }

    /// The ranges that no background thread is reclaiming yet: the waiting ranges, and the current round's until
    /// `handOver`.
    public var left: Work {
        guard let round, !round.isHandedOver else { return waiting }
        return waiting.merging(round.work, uniquingKeysWith: +)
    }
}
