// The driver of a simulated event loop.

import EventLoop
import KVBase

final class SimulatedLoop: LoopDriver {
    /// The time to wake a loop. Not zero, or a loop that keeps waking itself would stop the clock.
    static let latency = Nanoseconds.microseconds(20)

    let scheduler: Scheduler
    private(set) var isStopping = false
    private var isClosed = false
    private var wakers: [Waker] = []
    private var listeners: [SimulatedListener] = []
    private var sockets: [SimulatedSocket] = []

    init(scheduler: Scheduler) { self.scheduler = scheduler }

    func stop() {
        isStopping = true
        scheduler.requestTurn()
    }

    func close() {
        for waker in exchange(&wakers, with: []) { waker.close() }
        for listener in exchange(&listeners, with: []) { listener.close() }
        // As in libuv, all are closed before the first delegate is told.
        while case let open = sockets, !open.isEmpty {
            for socket in open { socket.tearDown() }
            for socket in open { socket.finishClosing() }
        }
        isClosed = true
    }

    func schedule(
        after: Nanoseconds, repeating: Nanoseconds?, _ body: @escaping () -> Void
    ) -> LoopTimer {
        checkIsOpen()
        return SimulatedTimer(scheduler: scheduler, after: after, repeating: repeating, body)
    }

    func makeWaker(
        receive: @escaping () -> Void, detach: @escaping () -> Void
    ) -> @Sendable () -> Void {
        checkIsOpen()
        let waker = Waker(scheduler: scheduler, receive: receive, detach: detach)
        wakers.append(waker)
        return { waker.wake() }
    }

    func makeSocket() -> any TCPSocket { openSocket() }

    func listen(at address: SocketAddress, backlog: Int) throws(DatabaseError)
        -> any ListeningSocket
    {
        let listener = try SimulatedListener(loop: self, port: address.port)
        listeners.append(listener)
        return listener
    }

    func openSocket() -> SimulatedSocket {
        checkIsOpen()
        let socket = SimulatedSocket(loop: self)
        if !isClosed { sockets.append(socket) }
        return socket
    }

    func forget(_ socket: SimulatedSocket) { sockets.removeAll { $0 === socket } }

    /// Runs `body` in a later turn.
    func post(_ body: @escaping () -> Void) {
        scheduler.schedule(after: Self.latency, on: .loop, body)
    }

    /// The libuv driver traps here too.
    private func checkIsOpen() {
        precondition(!isClosed || !scheduler.isAlive, "the event loop has already stopped")
    }
}

/// `@unchecked`: a simulation has one thread.
private final class Waker: @unchecked Sendable {
    private let scheduler: Scheduler
    private let receive: () -> Void
    /// Makes the mailbox release this object.
    let close: () -> Void

    init(scheduler: Scheduler, receive: @escaping () -> Void, detach: @escaping () -> Void) {
        self.scheduler = scheduler
        self.receive = receive
        close = detach
    }

    func wake() { scheduler.schedule(after: SimulatedLoop.latency, on: .loop, receive) }
}
