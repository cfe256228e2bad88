import Synchronization

/// An ordered queue that carries results from the threads that wait for etcd to the store's thread, which never waits.
final class EtcdInbox<Event: Sendable>: Sendable {
    private let events = Mutex<[Event]>([])
    private let wake: @Sendable () -> Void

    /// `wake` is called, on any thread, when an event has been added.
    init(wake: @escaping @Sendable () -> Void) { self.wake = wake }

    var count: Int { events.withLock { $0.count } }

    func post(_ event: Event) {
        events.withLock { $0.append(event) }
        wake()
    }

    func drain() -> [Event] {
        events.withLock { events in
            defer { events.removeAll() }
            return events
        }
    }
}
