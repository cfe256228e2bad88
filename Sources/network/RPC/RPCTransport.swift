import EventLoop
import KVBase
import SecurityCore

/// The state shared by the RPC connections of one event loop. At the end of each loop iteration, it sends each
/// connection's frames in one write. Create it after registering any `onTurnEnd` hooks that send frames, so that they
/// run first.
public final class RPCTransport {
    public let loop: EventLoop
    /// The time within which an accepted connection must send its hello, or be closed.
    public var helloTimeout = Nanoseconds.seconds(10)
    /// How long a connection may stay open if its peer only asks for a certificate. It is long enough for the longest
    /// delay imposed on a password login.
    let joinerTimeout = Nanoseconds.seconds(30)
    /// The most accepted connections that have not sent a hello, or only ask for a certificate.
    private let unauthenticatedMax = 4_096
    /// The number of frames with a wrong checksum, whose connections were closed.
    public internal(set) var checksumFailures: UInt64 = 0
    /// The security policy, which is not retained. If it is nil, all connections are plaintext.
    public weak var security: (any ConnectionSecurity)?
    /// The daemon's clock, which gets every node's responses to pings. Tools have none.
    public var clock: ClusterClock?
    /// Called for each accepted connection that this side closed as unauthorized or malformed.
    public var didRefuse: (SocketAddress, DatabaseError) -> Void = { _, _ in }
    /// Called for each outgoing connection that failed because one side could not authenticate.
    public var wasRefused: (SocketAddress, DatabaseError) -> Void = { _, _ in }
    /// The connections on which both hellos have been exchanged.
    private var open: [ObjectIdentifier: RPCConnection] = [:]
    private var dirty: [RPCConnection] = []
    private var unauthenticated = PendingLogins<RPCConnection>()

    public init(loop: EventLoop) {
        self.loop = loop
        loop.onTurnEnd { [weak self] in self?.flush() }
    }

    /// Rechecks all open connections, and must be called when `security` has changed. Closes the connections of peers
    /// that are no longer allowed, upgrades outgoing plaintext connections to TLS where needed, and presents a renewed
    /// certificate on the others.
    public func review() {
        for connection in Array(open.values) { connection.review() }
    }

    func register(_ connection: RPCConnection) { open[ObjectIdentifier(connection)] = connection }

    func forget(_ connection: RPCConnection) {
        open[ObjectIdentifier(connection)] = nil
        unauthenticated.remove(connection)
    }

    /// Removes a connection from the transport without flushing its queued frames. Used when a simulated process
    /// crashes.
    func abandon(_ connection: RPCConnection) {
        forget(connection)
        dirty.removeAll { $0 === connection }
    }

    /// Registers a newly accepted connection as unauthenticated. If too many are unauthenticated already, first closes
    /// one of them, so that they cannot use up the file descriptors that cluster members need.
    func didAccept(_ connection: RPCConnection, descriptorsMax: Int) {
        if unauthenticated.count >= min(unauthenticatedMax, descriptorsMax / 2) {
            unauthenticated.evict()?.abort(
                DatabaseError(.overloaded, "too many unauthenticated connections"))
        }
        unauthenticated.insert(
            connection, host: connection.remoteAddress.host)
    }

    func didAuthenticate(_ connection: RPCConnection) {
        unauthenticated.remove(connection)
    }

    func markDirty(_ connection: RPCConnection) { dirty.append(connection) }

    private func flush() {
        guard !dirty.isEmpty else { return }
        var batch: [RPCConnection] = []
        swap(&batch, &dirty)
        for connection in batch { connection.flush() }
        batch.removeAll(keepingCapacity: true)
        if dirty.isEmpty { dirty = batch }
    }
}
