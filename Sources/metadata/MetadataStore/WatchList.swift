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

    /// Returns each watch's part of the event, in the order in which the watches were added.
    public func parts(of event: MetadataEvent) -> [(id: WatchID, event: MetadataEvent)] {
        watches.compactMap { watch in event.cut(to: watch.prefix).map { (watch.id, $0) } }
    }

    /// Calls the handler, if the watch is still there.
    public func send(_ event: MetadataEvent, to id: WatchID) {
        watches.first { $0.id == id }?.handler(.success(event))
    }

    /// Ends all watches, and returns their handlers, to which the caller must deliver the reason.
    public func end() -> [Handler] {
        defer { watches.removeAll() }
        return watches.map(\.handler)
    }
}
