import KVBase

/// Decides when the active controller makes the next copy of the metadata, and which nodes get it.
public struct MetadataCopySchedule: Sendable {
    /// The most nodes that get each copy, so that the cost does not grow with the cluster.
    public static let holdersMax = 5
    /// The shortest pause after a copy.
    static let pauseMin = Nanoseconds.milliseconds(500)
    /// The pause after a copy is this multiple of its cost, so that copies take at most 5 % of a core.
    private static let pausePerCost: UInt64 = 20
    /// What a byte costs to send and store. With `pausePerCost`, a node gets at most 1 MB/s on average.
    private static let costPerByte = Nanoseconds(50)
    /// How long a change waits for a copy if it only records what has happened.
    static let historyDelay = Nanoseconds.seconds(60)
    private static let historyPrefixes = [
        StoreKey.decisionPrefix, StoreKey.auditPrefix, StoreKey.auditHead, StoreKey.historyPrefix,
        StoreKey.idempotencyPrefix, ClockCheckpoint.key,
    ]

    /// When the next copy is wanted, or nil if the last one has every change.
    private var dueAt: Instant? = .origin
    /// When the pause after the last copy ends, or nil while a copy is being made.
    private var pausedUntil: Instant? = .origin

    /// Creates the schedule of a new term, whose first copy is due at once.
    public init() {}

    /// Records a change of the metadata. `key` is nil if it is unknown what has changed.
    public mutating func didChange(_ key: Bytes?, now: Instant) {
        let isHistory = Self.historyPrefixes.contains { key?.starts(with: $0) == true }
        dueAt = min(dueAt ?? .distantFuture, isHistory ? now + Self.historyDelay : now)
    }

    /// Returns whether to make a copy now. If so, the caller must call `end` afterwards.
    public mutating func begin(now: Instant) -> Bool {
        guard let due = dueAt, let paused = pausedUntil, now >= max(due, paused) else {
            return false
        }
        (dueAt, pausedUntil) = (nil, nil)
        return true
    }

    /// Records that making a copy has taken `duration`. `bytes` is its size, or nil if it has failed.
    public mutating func end(bytes: Int?, after duration: Nanoseconds, now: Instant) {
        if bytes == nil { dueAt = now + Self.historyDelay }
        let cost = max(duration, Self.costPerByte * UInt64(bytes ?? 0))
        pausedUntil = now + max(Self.pauseMin, cost * Self.pausePerCost)
    }

    /// Returns the indexes of the nodes that get copies: one of each zone in turn, in the order of their names.
    public static func holders(among nodes: [(name: String, zone: String)]) -> [Int] {
        // For look-up only.
        var counts: [String: Int] = [:]
        var ranked: [(turn: Int, index: Int)] = []
        for index in nodes.indices.sorted(by: { nodes[$0].name < nodes[$1].name }) {
            let turn = counts[nodes[index].zone, default: 0]
            counts[nodes[index].zone] = turn + 1
            ranked.append((turn, index))
        }
        return ranked.sorted { $0.turn < $1.turn }.prefix(holdersMax).map(\.index)
    }
}
