// What an event loop needs from libuv, or from a simulator.

import KVBase

/// The source of a loop's events. It calls `EventLoop.endTurn` after each batch of callbacks.
public protocol LoopDriver: AnyObject {
    /// Ends the loop after the current turn.
    func stop()
    /// Closes all timers, wakers and sockets, including those that callbacks open meanwhile.
    func close()
    /// See `EventLoop.schedule`.
    func schedule(
        after: Nanoseconds, repeating: Nanoseconds?, _ body: @escaping () -> Void
    ) -> LoopTimer
    /// Returns a function with which any thread has `receive` run on the loop; calls may be coalesced.
    /// It is valid until the driver calls `detach`.
    func makeWaker(
        receive: @escaping () -> Void, detach: @escaping () -> Void
    ) -> @Sendable () -> Void
    /// A socket that is not connected yet.
    func makeSocket() -> any TCPSocket
    func listen(at address: SocketAddress, backlog: Int) throws(DatabaseError)
        -> any ListeningSocket
}

public typealias LoopTimer = any ScheduledTimer

/// A timer that the loop keeps until it has run or was cancelled.
public protocol ScheduledTimer: AnyObject {
    /// Has a repeating timer run next once `after` has passed, and from then on as before. Safe within the body.
    func restart(after: Nanoseconds)
    /// Ends the timer; its body is released and will not run again. Idempotent, and safe within the body.
    func cancel()
}

public protocol ListeningSocket: AnyObject {
    var localAddress: SocketAddress { get }
    /// Gets each new connection, or nil if accepting it failed. Released by `close`.
    var accept: (((any TCPSocket)?) -> Void)? { get set }
    /// Idempotent.
    func close()
}

/// The unbuffered socket beneath a `TCPConnection`. After `close`, only its properties are used.
public protocol TCPSocket: AnyObject {
    /// Set once, before any other call. Released after `didClose`.
    var events: TCPConnection.SocketEvents? { get set }
    /// `didConnect` or `didFail` follows.
    func connect(to address: SocketAddress)
    func startReading()
    func stopReading()
    /// Returns how many of the bytes the send buffer had room for.
    func tryWrite(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int
    /// Writes as room becomes available; `didWrite` follows from the loop. One batch at a time.
    func write(_ batch: [ArraySlice<UInt8>]) throws(DatabaseError)
    /// The bytes of the current batch that are not in the send buffer yet.
    var unwrittenBytes: Int { get }
    /// `TCP_USER_TIMEOUT`.
    func setSilenceMax(_ time: Nanoseconds)
    /// `TCP_CORK`: a partial packet waits for more bytes, or for the end of the stream.
    func cork()
    /// Ends the outgoing stream; false on failure.
    func shutDownWrites() -> Bool
    /// `didClose` follows from the loop.
    func close()
    /// Whether the peer has ended its stream, even if bytes are still unread.
    var hasPeerLeft: Bool { get }
    var remoteAddress: SocketAddress? { get }
    var localAddress: SocketAddress? { get }
    var descriptor: Int32? { get }
    /// Costs a system call. Nil where the system keeps none.
    var statistics: TCPStatistics? { get }
}
