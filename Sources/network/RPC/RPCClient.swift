// The dialling side of framed connections: keeps one connection up.

import Cryptography
import EventLoop
import KVBase
import WireProtocol

/// Keeps a connection to one peer open, and redials when it breaks, with a delay that doubles from 20 ms to 1 s. A
/// connection that lasts less than a second counts as a failed attempt. The delegate is notified of every opening and
/// every close, including failed attempts.
public final class RPCClient {
    /// The peer's possible addresses, which are tried in turn until a connection lasts.
    private let addresses: [SocketAddress]
    private var index = 0
    /// The open connection; nil while there is none.
    public private(set) var connection: RPCConnection?

    private static let delayMin = Nanoseconds.milliseconds(20)
    private static let delayMax = Nanoseconds.seconds(1)
    private static let connectTimeout = Nanoseconds.seconds(2)

    private let transport: RPCTransport
    private let hello: () -> Hello
    private weak var delegate: (any RPCConnectionDelegate)?
    /// The connection being dialled or open.
    private var current: RPCConnection?
    private var delay = RPCClient.delayMin
    private var openedAt: Instant?
    private var timer: LoopTimer?
    private var isClosed = false
    /// The TLS context with which authentication last failed, for example because of a wrong clock. If plaintext is
    /// allowed, the client dials in plaintext instead, until the context changes or plaintext is refused too.
    private var avoided: TLSContext?

    public convenience init(
        transport: RPCTransport, address: SocketAddress, hello: @escaping () -> Hello,
        delegate: any RPCConnectionDelegate
    ) {
        self.init(transport: transport, addresses: [address], hello: hello, delegate: delegate)
    }

    /// Starts to dial. `hello` is called again for each attempt. `delegate` is not retained.
    public init(
        transport: RPCTransport, addresses: [SocketAddress], hello: @escaping () -> Hello,
        delegate: any RPCConnectionDelegate
    ) {
        precondition(!addresses.isEmpty)
        self.transport = transport
        self.addresses = addresses
        self.hello = hello
        self.delegate = delegate
        dial()
    }

    /// Closes the connection and stops redialling. The delegate is still notified of the close.
    public func close() {
        isClosed = true
        timer?.cancel()
        current?.close()
    }

    private func dial() {
        current = RPCConnection(
            dialling: addresses[index], transport: transport, hello: hello(), avoiding: avoided,
            timeout: Self.connectTimeout, delegate: self)
    }
}

extension RPCClient: RPCConnectionDelegate {
    public func connectionDidOpen(_ connection: RPCConnection) {
        openedAt = transport.loop.now
        self.connection = connection
        delegate?.connectionDidOpen(connection)
    }

    public func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        try delegate?.connection(connection, didReceive: kind, body: body)
    }

    public func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        current = nil
        self.connection = nil
        // A client that is refused in plaintext too goes back to TLS.
        if reason?.code == .unauthenticated { avoided = connection.context }
        if let openedAt, transport.loop.now - openedAt >= Self.delayMax {
            delay = Self.delayMin
        } else {
            index = (index + 1) % addresses.count
        }
        openedAt = nil
        if !isClosed {
            timer = transport.loop.schedule(after: delay) { [weak self] in
                guard let self, !isClosed, current == nil else { return }
                dial()
            }
            delay = min(delay * 2, Self.delayMax)
        }
        delegate?.connectionDidClose(connection, reason: reason)
    }
}
