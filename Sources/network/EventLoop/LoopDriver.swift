// What an event loop needs from libuv, or from a simulator.

import KVBase

/// The source of a loop's events. It calls `EventLoop.endTurn` after each batch of callbacks.
public protocol LoopDriver: AnyObject {
    /// Ends the loop after the current turn.
    func stop()
    /// Closes all timers, wakers and sockets, including those that callbacks open meanwhile.
    func close()
    /// Starts a timer, as described for `EventLoop.schedule`.
    func schedule(
        after: Nanoseconds, repeating: Nanoseconds?, _ body: @escaping () -> Void
    ) -> LoopTimer
    /// Returns a function that any thread may call to make the loop run `receive`; calls may be coalesced. The function
    /// must not be called after the driver has called `detach`.
    func makeWaker(
        receive: @escaping () -> Void, detach: @escaping () -> Void
    ) -> @Sendable () -> Void
    /// Creates a socket that is not connected yet.
    func makeSocket() -> any TCPSocket
    func listen(at address: SocketAddress, backlog: Int) throws(DatabaseError)
        -> any ListeningSocket
}

public typealias LoopTimer = any ScheduledTimer

/// A timer that the loop keeps until it has run or was cancelled.
public protocol ScheduledTimer: AnyObject {
    /// Makes a repeating timer fire next after `after`, and then at its usual interval. The timer's
    /// body may call it.
    func restart(after: Nanoseconds)
    /// Ends the timer; its body is released and will not run again. Idempotent, and safe within the body.
    func cancel()
}

public protocol ListeningSocket: AnyObject {
    var localAddress: SocketAddress { get }
    /// The callback for each new connection, which gets nil if accepting failed. `close` releases
    /// it.
    var accept: (((any TCPSocket)?) -> Void)? { get set }
    /// Stops listening. It is idempotent.
    func close()
}

/// The unbuffered socket beneath a `TCPConnection`. After `close`, only its properties are used.
public protocol TCPSocket: AnyObject {
    /// The receiver of the socket's events. It is set once, before any other call, and released
    /// after `didClose`.
    var events: TCPConnection.SocketEvents? { get set }
    /// Starts to connect. `didConnect` or `didFail` follows.
    func connect(to address: SocketAddress)
    func startReading()
    func stopReading()
    /// Writes without blocking, and returns how many bytes fit into the send buffer.
    func tryWrite(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int
    /// Writes a batch as the send buffer drains, after which the loop calls `didWrite`. Only one
    /// batch may be in progress.
    func write(_ batch: [ArraySlice<UInt8>]) throws(DatabaseError)
    /// The bytes of the current batch that are not in the send buffer yet.
    var unwrittenBytes: Int { get }
    /// Sets how long sent data may stay unacknowledged (`TCP_USER_TIMEOUT`).
    func setSilenceMax(_ time: Nanoseconds)
    /// Holds back a partial packet until more bytes or the end of the stream follow (`TCP_CORK`).
    func cork()
    /// Shuts down the socket's sending side. Returns false on failure.
    func shutDownWrites() -> Bool
    /// Closes the socket. The loop then calls `didClose`.
    func close()
    /// Whether the peer has ended its stream, even if bytes are still unread.
    var hasPeerLeft: Bool { get }
    var remoteAddress: SocketAddress? { get }
    var localAddress: SocketAddress? { get }
    var descriptor: Int32? { get }
    /// The kernel's counters for the socket, at the cost of a system call. Nil if the system keeps
    /// none.
    var statistics: TCPStatistics? { get }
}
