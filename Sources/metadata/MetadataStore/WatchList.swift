import KVBase

/// The watches of one store, used on its thread. The store decides when to deliver an event, by
/// queueing a call of `send`, which does nothing once the watch has ended.
public final class WatchList {
    public typealias Handler = (Result<MetadataEvent, MetadataError>) -> Void

    private struct Watch {
        var id: WatchID
        var prefix: Bytes
        var handler: Handler
    }

    private var watches: [Watch] = []
    private var issued: UInt64 = 0

    public init() {}

    /// Adds a watch of the keys that begin with `prefix`.
    public func add(prefix: Bytes, _ handler: @escaping Handler) -> WatchID {
        issued += 1
        watches.append(Watch(id: WatchID(issued), prefix: prefix, handler: handler))
        return WatchID(issued)
    }

    public func cancel(_ id: WatchID) { watches.removeAll { $0.id == id } }

    /// Returns, for each watch that the event affects, the event reduced to the changes under the watch's prefix. The
    /// watches are in the order in which they were added.
    public func parts(of event: MetadataEvent) -> [(id: WatchID, event: MetadataEvent)] {
        watches.compactMap { watch in event.cut(to: watch.prefix).map { (watch.id, $0) } }
    }

    /// Passes `event` to the handler of the watch `id`. Does nothing if that watch has ended.
    public func send(_ event: MetadataEvent, to id: WatchID) {
        watches.first { $0.id == id }?.handler(.success(event))
    }

    /// Removes all watches and returns their handlers. The caller must pass each handler the error that ended its
    /// watch.
    public func end() -> [Handler] {
        defer { watches.removeAll() }
        return watches.map(\.handler)
    }
}
