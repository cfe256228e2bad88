import CUV

/// Wakes a mailbox's loop from any thread.
///
/// `@unchecked`: `uv_async_send` is the one call of libuv that is safe on any thread, as long as
/// the handle has not been closed, which a mailbox ensures with a lock.
struct WakeHandle: @unchecked Sendable {
    fileprivate let pointer: UnsafeMutablePointer<uv_async_t>
    func callAsFunction() { uv_async_send(pointer) }
}

/// The libuv async handle that runs a mailbox's receiver on the loop.
final class UVWaker: LoopHandle {
    private var detach: (() -> Void)?
    private var receive: (() -> Void)?

    init(driver: UVLoop, receive: @escaping () -> Void, detach: @escaping () -> Void) {
        self.detach = detach
        self.receive = receive
        super.init(driver: driver, byteCount: MemoryLayout<uv_async_t>.size)
        let status = uv_async_init(driver.uv, raw.assumingMemoryBound(to: uv_async_t.self)) {
            let waker: UVWaker = LoopHandle.owner($0!.pointee.data)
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
