// When the engines of a disk give back the space of deleted ranges.

import KVBase
import ShardCore

/// Ranges are gathered and given back in rounds, one round at a time: a round costs about the same for one shard of a
/// table as for thousands, since it writes anew whatever shares files with them.
public struct Reclaims: Sendable {
    /// A pause is so many times as long as the round before it, so that tables which come and go do not keep the disk
    /// busy.
    private static let pauseFactor: UInt64 = 9
    private static let pauseMax = Nanoseconds.seconds(60)

    private var waiting: [EngineKind: [KeyRange]] = [:]
    /// Of the round that is under way.
    private var began: Instant?
    private var pauseEnd = Instant.origin

    public init() {}

    public mutating func add(_ range: KeyRange, of engine: EngineKind) {
        waiting[engine, default: []].append(range)
    }

    /// A disk that lacks room makes no pause.
    public func isDue(at now: Instant, lacksRoom: Bool) -> Bool {
        !waiting.isEmpty && began == nil && (lacksRoom || now >= pauseEnd)
    }

    /// Takes out all that waits.
    public mutating func begin(at now: Instant) -> [EngineKind: [KeyRange]] {
        defer { waiting = [:] }
        began = now
        return waiting
    }

    public mutating func end(at now: Instant) {
        guard let began else { return }
        pauseEnd = now + min((now - began) * Self.pauseFactor, Self.pauseMax)
        self.began = nil
    }
}
