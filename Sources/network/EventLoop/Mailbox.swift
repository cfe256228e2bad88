import Synchronization

/// A bounded queue of messages from any thread to one event loop. `post` takes one short lock, and wakes the loop only
/// if the queue was empty.
///
/// `@unchecked`: `spare` belongs to the loop's thread, everything else is under a lock.
public final class Mailbox<Message: Sendable>: @unchecked Sendable {
    private struct State {
        var queue: [Message] = []
        /// False once the loop has ended.
        var isOpen = true
    }

    /// Wraps the wake function, because a bare function in a `Mutex` would be wrapped in another
    /// thunk by each access.
    private struct Waker {
        let wake: @Sendable () -> Void
    }

    /// The most messages that may wait at a time.
    public let capacity: Int
    private let state = Mutex(State())
    /// The function that wakes the loop; nil once the loop has ended. It has a lock separate from the queue's, because
    /// the loop wakes at once, often on the posting thread's processor, and would spin on the queue's lock.
    private let wake = Mutex<Waker?>(nil)
    /// An empty array that each delivery swaps with the queue, so that both keep their memory. Only
    /// the loop's thread touches it.
    private var spare: [Message] = []

    init(capacity: Int) {
        precondition(capacity > 0)
        self.capacity = capacity
    }

    /// Queues `message` and wakes the loop. Returns false, without queuing it, if `capacity`
    /// messages already wait or the loop has ended.
    public func post(_ message: Message) -> Bool { post(count: 1) { $0.append(message) } }

    /// Queues all of `messages` and wakes the loop. Returns false, and queues none, if they do not all fit or the loop
    /// has ended.
    public func post(contentsOf messages: [Message]) -> Bool {
        post(count: messages.count) { $0.append(contentsOf: messages) }
    }

    private func post(count: Int, _ append: (inout [Message]) -> Void) -> Bool {
        let waiting: Int? = state.withLock { state in
            guard state.isOpen, state.queue.count + count <= capacity else { return nil }
            defer { append(&state.queue) }
            return state.queue.count
        }
        if waiting == 0, count > 0 { wake.withLock { $0?.wake() } }
        return waiting != nil
    }

    func attach(to driver: any LoopDriver, _ receive: @escaping ([Message]) -> Void) {
        let waker = driver.makeWaker { [self] in
            deliver(to: receive)
        } detach: { [self] in
            wake.withLock { $0 = nil }
            state.withLock { state in
                state.isOpen = false
                state.queue = []
            }
        }
        wake.withLock { $0 = Waker(wake: waker) }
    }

    private func deliver(to receive: ([Message]) -> Void) {
        state.withLock { state in swap(&state.queue, &spare) }
        guard !spare.isEmpty else { return }
        receive(spare)
        spare.removeAll(keepingCapacity: true)
    }
}
