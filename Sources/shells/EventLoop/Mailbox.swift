// The bounded queue by which other threads reach a loop.

import CUV
import KVBase
import Synchronization

/// Messages from any thread to one loop. `post` costs one short lock, and one wake-up of the loop
/// for all that was posted since it last looked.
///
/// `@unchecked`: `spare` belongs to the loop's thread, everything else is under a lock.
public final class Mailbox<Message: Sendable>: @unchecked Sendable {
    private struct State {
        var queue: [Message] = []
        /// Until the loop has ended.
        var isOpen = true
    }

    /// Most messages that wait at a time.
    public let capacity: Int
    private let state = Mutex(State())
    /// Nil once the loop has ended. Not under the lock of the queue: the loop wakes at once, often on the processor of
    /// who posts, and would spin for that lock.
    private let wake = Mutex<WakeHandle?>(nil)
    /// Empty between deliveries; swapped with the queue so that both keep their memory. Only the
    /// loop's thread touches it.
    private var spare: [Message] = []

    init(capacity: Int) {
        precondition(capacity > 0)
        self.capacity = capacity
    }

    /// Queues `message` and wakes the loop. False when `capacity` messages wait already or the loop
    /// has ended: the message was not taken.
    public func post(_ message: Message) -> Bool { post(count: 1) { $0.append(message) } }

    /// Queues all of `messages`, or none of them when there is not room for all.
    public func post(contentsOf messages: [Message]) -> Bool {
        post(count: messages.count) { $0.append(contentsOf: messages) }
    }

    private func post(count: Int, _ append: (inout [Message]) -> Void) -> Bool {
        let waiting: Int? = state.withLock { state in
            guard state.isOpen, state.queue.count + count <= capacity else { return nil }
            defer { append(&state.queue) }
            return state.queue.count
        }
        if waiting == 0, count > 0 { wake.withLock { $0?() } }
        return waiting != nil
    }

    /// Messages that wait for the loop.
    public var count: Int { state.withLock { $0.queue.count } }

    func attach(_ waker: MailboxWaker) {
        let handle = waker.handle
        wake.withLock { $0 = handle }
        waker.detach = { [unowned self] in
            wake.withLock { $0 = nil }
            state.withLock { state in
                state.isOpen = false
                state.queue = []
            }
        }
    }

    func deliver(to receive: ([Message]) -> Void) {
        state.withLock { state in swap(&state.queue, &spare) }
        guard !spare.isEmpty else { return }
        receive(spare)
        spare.removeAll(keepingCapacity: true)
    }
}

/// The part of a mailbox's libuv handle that every thread may use.
///
/// `@unchecked`: `uv_async_send` is the one call of libuv that is safe on any thread, as long as
/// the handle has not been closed; a mailbox sees to that by a lock.
struct WakeHandle: @unchecked Sendable {
    fileprivate let pointer: UnsafeMutablePointer<uv_async_t>
    func callAsFunction() { uv_async_send(pointer) }
}

/// The libuv half of a mailbox.
final class MailboxWaker: LoopHandle {
    var detach: (() -> Void)?
    private var receive: (() -> Void)?

    init(loop: EventLoop, _ receive: @escaping () -> Void) {
        self.receive = receive
        super.init(loop: loop, byteCount: MemoryLayout<uv_async_t>.size)
        let status = uv_async_init(loop.uv, raw.assumingMemoryBound(to: uv_async_t.self)) {
            let waker: MailboxWaker = LoopHandle.owner($0!.pointee.data)
            waker.receive?()
        }
        precondition(status == 0, "uv_async_init")
        activate()
    }

    var handle: WakeHandle { WakeHandle(pointer: raw.assumingMemoryBound(to: uv_async_t.self)) }

    override func tearDown() {
        detach?()
        detach = nil
        receive = nil
        closeHandle()
    }
}
