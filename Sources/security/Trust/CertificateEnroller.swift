import Cryptography
import EventLoop
import KVBase
import RPC
import SecurityCore
import WireProtocol

/// Requests a certificate from each controller in turn until the active one responds. It uses separate connections,
/// which present no certificate and accept only controller certificates.
final class CertificateEnroller {
    enum Outcome {
        case admitted(Admission)
        /// A controller refused the request, or this machine's clock is wrong, so an early retry is pointless.
        case refused(DatabaseError)
        /// No controller could be reached, or none can respond now.
        case unanswered(DatabaseError)
    }

    struct Application {
        var request: AdmissionRequest
        /// The context by which controllers are authenticated.
        var context: TLSContext
        var controllers: [SocketAddress]
        /// Whether to add the local address of the connection to the controller to the hosts that the certificate
        /// should name.
        var namesOwnAddress: Bool
    }

    /// The time allowed for trying all controllers.
    private static let timeout = Nanoseconds.seconds(15)
    /// The most seconds by which this machine's clock may differ from the controller's. A certificate is valid from an
    /// hour before its issue, so a clock slower than that would reject it; half of that leaves a safe margin.
    private static let clockOffsetMax: Int64 = 1_800

    private let loop: EventLoop
    private let transport: RPCTransport
    private let clock: () -> UInt64
    private var application: Application?
    private var completion: (Outcome) -> Void = { _ in }
    private var client: RPCClient?
    private var timer: LoopTimer?
    private var lastError: DatabaseError?
    /// The number of connections in the current request that ended with an error other than `unavailable`, as when a
    /// controller and this daemon reject each other.
    private var refusals = 0

    /// `clock` returns the wall-clock time in milliseconds since 1970.
    init(loop: EventLoop, clock: @escaping () -> UInt64) {
        self.loop = loop
        self.clock = clock
        transport = RPCTransport(loop: loop)
        transport.security = self
    }

    /// Starts a certificate request, and later calls `completion` on the event loop. Preconditions: the previous
    /// request has ended, and `application` names at least one controller.
    func apply(_ application: Application, _ completion: @escaping (Outcome) -> Void) {
        precondition(self.application == nil)
        self.application = application
        self.completion = completion
        (lastError, refusals) = (nil, 0)
        let name = application.request.identity.name
        client = RPCClient(
            transport: transport, addresses: application.controllers,
            hello: { Hello(role: .joiner, cluster: 0, name: name) }, delegate: self)
        timer = loop.schedule(after: Self.timeout) { [weak self] in
            guard let self else { return }
            end(.unanswered(lastError ?? DatabaseError(.unavailable, "no controller answers")))
        }
    }

    private func end(_ outcome: Outcome) {
        guard application != nil else { return }
        timer?.cancel()
        application = nil
        client?.close()
        client = nil
        completion(outcome)
    }

    private func ask(_ connection: RPCConnection, after trip: RoundTrip) {
        guard let application else { return }
        let there = (trip.peerWallClock &+ trip.duration.count / 2) / 1_000_000_000
        let ahead = Int64(clock() / 1_000) - Int64(clamping: there)
        guard abs(ahead) <= Self.clockOffsetMax else {
            let name = connection.peer?.name ?? "a controller"
            return end(
                .refused(
                    DatabaseError(
                        .unavailable,
                        "this machine's clock is \(abs(ahead) / 3_600) h"
                            + " \(abs(ahead) / 60 % 60) min \(ahead > 0 ? "ahead of" : "behind") that"
                            + " of \(name): correct the clock that is wrong"
                    )))
        }
        var request = application.request
        if application.namesOwnAddress, let host = connection.localAddress?.host,
            !request.hosts.contains(host)
        {
            request.hosts.append(host)
        }
        connection.send(.admission) { request.encode(into: &$0) }
    }
}

extension CertificateEnroller: RPCConnectionDelegate {
    func connectionDidOpen(_ connection: RPCConnection) {
        connection.didMeasure = { [weak self, weak connection] trip in
            if let connection { self?.ask(connection, after: trip) }
        }
        connection.ping()
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        // Ignore the other frames that controllers send to every client.
        guard kind == .admitted, application != nil else { return }
        var reader = ByteReader(body)
        guard let error = try reader.readError() else {
            return end(.admitted(try Admission(from: &reader)))
        }
        guard [.notLeader, .unavailable].contains(error.code) else { return end(.refused(error)) }
        // Closing makes the client try the next controller.
        lastError = error
        connection.close()
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        guard let reason, let application else { return }
        let error = DatabaseError(reason.code, "\(connection.remoteAddress): \(reason.message)")
        lastError = error
        // An unavailable controller may return soon, and the next attempt may reach another.
        guard reason.code != .unavailable else { return }
        refusals += 1
        if refusals >= application.controllers.count { end(.unanswered(error)) }
    }
}

extension CertificateEnroller: ConnectionSecurity {
    var dialling: TLSContext? { application?.context }
    var accepting: TLSContext? { nil }
    var acceptsPlaintext: Bool { false }

    /// Returns an error unless the peer proves to be a controller, with a certificate that is valid now. The check runs
    /// before any secret is sent.
    func refusal(of hello: Hello, _ certificate: Certificate?) -> DatabaseError? {
        guard hello.role == .controller, let certificate,
            certificate.identity == Identity(.controller, hello.name)
        else {
            return DatabaseError(
                .refused, "\(hello.name) could not be authenticated as a controller")
        }
        // A controller that is trusted by fingerprint has not had its validity period checked.
        let now = Int64(clock() / 1_000)
        guard !certificate.validity.contains(now) else { return nil }
        let isEarly = now < certificate.validity.lowerBound
        return DatabaseError(
            .refused,
            "the certificate of \(hello.name) "
                + (isEarly ? "is not valid yet" : "has expired")
                + " by this machine's clock: compare the clocks of both machines and correct the"
                + " wrong one; if it was the controller's, then restart that controller"
        )
    }
}
