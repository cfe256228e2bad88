// The driver of production loops.

import CUV
import Glibc
import KVBase

final class UVLoop: LoopDriver {
    let uv: UnsafeMutablePointer<uv_loop_t>
    /// The loop that owns this driver. It is set once.
    unowned var loop: EventLoop!
    private(set) var isClosed = false
    private let prepare: UnsafeMutablePointer<uv_prepare_t>

    init() throws(DatabaseError) {
        // A peer that closes while we write is an error of that write, not of the process.
        signal(SIGPIPE, SIG_IGN)
        uv = .allocate(capacity: 1)
        let status = uv_loop_init(uv)
        guard status == 0 else {
            uv.deallocate()
            throw DatabaseError(uv: status, "event loop")
        }
        prepare = .allocate(capacity: 1)
        uv_prepare_init(uv, prepare)
        prepare.pointee.data = Unmanaged.passUnretained(self).toOpaque()
        uv_prepare_start(prepare) { handle in
            let driver = Unmanaged<UVLoop>.fromOpaque(handle!.pointee.data).takeUnretainedValue()
            driver.loop.endTurn()
            // Else the wait for the next timer would be longer by all that the turn has taken.
            uv_update_time(driver.uv)
        }
    }

    func run() { uv_run(uv, UV_RUN_DEFAULT) }

    func stop() { uv_stop(uv) }

    func close() {
        uv_close(UnsafeMutableRawPointer(prepare).assumingMemoryBound(to: uv_handle_t.self), nil)
        repeat { tearDownHandles() } while uv_run(uv, UV_RUN_ONCE) != 0
        let status = uv_loop_close(uv)
        precondition(status == 0, "internal error: a handle was left open")
        isClosed = true
        prepare.deallocate()
        uv.deallocate()
    }

    private func tearDownHandles() {
        uv_walk(
            uv,
            { handle, _ in
                guard uv_is_closing(handle) == 0 else { return }
                let owner: LoopHandle = LoopHandle.owner(handle!.pointee.data)
                owner.tearDown()
            }, nil)
    }

    func schedule(
        after: Nanoseconds, repeating: Nanoseconds?, _ body: @escaping () -> Void
    ) -> LoopTimer {
        UVTimer(driver: self, after: after, repeating: repeating, body)
    }

    func makeWaker(
        receive: @escaping () -> Void, detach: @escaping () -> Void
    ) -> @Sendable () -> Void {
        let handle = UVWaker(driver: self, receive: receive, detach: detach).handle
        return { handle() }
    }

    func makeSocket() -> any TCPSocket { UVSocket(driver: self) }

    func listen(at address: SocketAddress, backlog: Int) throws(DatabaseError)
        -> any ListeningSocket
    {
        try UVListener(
            driver: self, adopting: BoundSocket.open(address).descriptor, backlog: backlog)
    }
}
