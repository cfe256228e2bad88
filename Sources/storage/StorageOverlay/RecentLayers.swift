/// The memtables that are not flushed yet, as one read sees them. The list is immutable, so a read needs one reference.
///
/// `@unchecked`: see `RecentWrites`.
final class RecentLayers: @unchecked Sendable {
    typealias Closed = [(writes: RecentWrites, size: RecentSize)]

    /// The layer that receives the next batch.
    let active: RecentWrites
    /// The layers that take no more writes and wait for a flush, newest first.
    let closed: Closed

    init(active: RecentWrites = RecentWrites(), closed: Closed = []) {
        self.active = active
        self.closed = closed
    }

    var memoryBytes: Int { closed.reduce(active.size.memoryBytes) { $0 + $1.size.memoryBytes } }

    func closingActive() -> RecentLayers {
        guard !active.isEmpty else { return self }
        return RecentLayers(closed: [(active, active.size)] + closed)
    }

    /// Returns the layers without the oldest, which has been flushed to the store.
    func droppingOldest() -> RecentLayers {
        RecentLayers(active: active, closed: closed.dropLast())
    }

    /// Returns the layers with `merged` in place of the `count` oldest, whose changes it must hold.
    func replacingOldest(_ count: Int, by merged: RecentWrites) -> RecentLayers {
        RecentLayers(active: active, closed: closed.dropLast(count) + [(merged, merged.size)])
    }

    func prefetch(_ key: HashedKey) {
        active.prefetch(key)
        for layer in closed { layer.writes.prefetch(key) }
    }

    func find(_ key: HashedKey) -> RecentResponse {
        var response = active.find(key)
        for layer in closed {
            guard case .unknown = response else { break }
            response = layer.writes.find(key)
        }
        return response
    }

    /// Returns immutable views of the layers. It must not run concurrently with `apply` or with
    /// itself.
    func freeze() -> [FrozenWrites] {
        ([active] + closed.map(\.writes)).filter { !$0.isEmpty }.map { $0.freeze() }
    }
}
