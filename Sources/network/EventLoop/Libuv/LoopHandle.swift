import CUV
import KVBase

/// The base class of libuv handles, such as sockets and timers. It is confined to the loop's
/// thread.
///
/// The libuv structure is allocated here and freed in its close callback, never before; from
/// `activate` until that callback libuv's `data` holds a strong reference to the object, so that a
/// handle in use cannot go away under the loop.
class LoopHandle {
    final let driver: UVLoop
    final let loop: EventLoop
    /// The libuv structure. The pointer dangles once `isClosed` is true.
    final let raw: UnsafeMutableRawPointer
    final private(set) var isClosing = false
    final private(set) var isClosed = false

    /// Allocates a libuv structure of `byteCount` bytes. Precondition: the loop has not ended.
    init(driver: UVLoop, byteCount: Int) {
        precondition(!driver.isClosed, "internal error: the event loop has already stopped")
        self.driver = driver
        loop = driver.loop
        raw = .allocate(byteCount: byteCount, alignment: 16)
    }

    final var uvHandle: UnsafeMutablePointer<uv_handle_t> {
        raw.assumingMemoryBound(to: uv_handle_t.self)
    }

    /// Stores a strong reference to this object in the initialized libuv handle, so that the object stays alive until
    /// the handle is closed.
    final func activate() {
        uvHandle.pointee.data = Unmanaged.passRetained(self).toOpaque()
    }

    /// Frees the memory of a handle whose libuv initialisation failed.
    final func abandon() {
        isClosing = true
        isClosed = true
        raw.deallocate()
    }

    /// Starts closing the handle, unless it is closing already. The loop calls `handleDidClose` later, never from
    /// within this call.
    final func closeHandle() {
        guard !isClosing else { return }
        isClosing = true
        uv_close(uvHandle) { handle in
            let owner = Unmanaged<LoopHandle>.fromOpaque(handle!.pointee.data).takeRetainedValue()
            owner.loop.beginWork()
            owner.isClosed = true
            owner.raw.deallocate()
            owner.handleDidClose()
        }
    }

    /// Called once, when libuv has finished closing the handle.
    func handleDidClose() {}

    /// Closes the handle when the loop ends. It is called for each handle that is still open.
    func tearDown() { closeHandle() }

    /// Returns the object that owns a libuv handle, given the handle's `data` pointer in a callback. Also starts
    /// measuring the loop's busy time.
    static func owner<Owner: LoopHandle>(
        _ data: UnsafeMutableRawPointer, as: Owner.Type = Owner.self
    ) -> Owner {
        let handle = Unmanaged<LoopHandle>.fromOpaque(data).takeUnretainedValue()
        handle.loop.beginWork()
        return unsafeDowncast(handle, to: Owner.self)
    }
}

extension DatabaseError {
    /// Creates an `unavailable` error for the failed libuv call `what`, with libuv's message.
    init(uv status: Int32, _ what: String) {
        self.init(.unavailable, "\(what): \(String(cString: uv_strerror(status)))")
    }
}
