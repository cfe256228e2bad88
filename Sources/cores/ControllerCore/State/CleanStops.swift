// Nodes that announced their shutdown and have not returned.

import KVBase

/// The caller stores the change that a mutation returns. A stop is not a maintenance, which only operators declare:
/// the node counts as down, alerts fire, and `kvctl cluster apply` starts it.
struct CleanStops: Sendable {
    private struct Stop: Sendable {
        /// When this controller learned of it.
        let knownSince: Instant
        /// The wall clock of an earlier controller at the stop, in milliseconds since 1970.
        let inheritedAt: UInt64?
        let isStored: Bool
    }

    /// For look-up only.
    private var stops: [NodeID: Stop] = [:]

    init(_ stored: [(node: NodeID, at: UInt64)], now: Instant) {
        for (node, at) in stored {
            stops[node] = Stop(knownSince: now, inheritedAt: at, isStored: true)
        }
    }

    /// Nil unless the node has stopped cleanly. A wall clock that is behind the earlier controller's cannot halt the
    /// age, so a grace period always ends.
    func age(of node: NodeID, now: Instant, wallClock: UInt64) -> Nanoseconds? {
        guard let stop = stops[node] else { return nil }
        let passed = stop.inheritedAt.map { wallClock - min(wallClock, $0) } ?? 0
        return max(now - stop.knownSince, .milliseconds(min(passed, .max / 1_000_000)))
    }

    /// Without `wallClock`, the stop is not stored.
    mutating func add(_ node: NodeID, now: Instant, wallClock: UInt64?) -> MetadataChange? {
        stops[node] = Stop(knownSince: now, inheritedAt: nil, isStored: wallClock != nil)
        guard let wallClock else { return nil }
        var writer = ByteWriter()
        writer.write(wallClock)
        return .put(key: StoreKey.stop(node), value: writer.take(), lease: .none)
    }

    mutating func remove(_ node: NodeID) -> MetadataChange? {
        guard stops.removeValue(forKey: node)?.isStored == true else { return nil }
        return .delete(key: StoreKey.stop(node))
    }
}
