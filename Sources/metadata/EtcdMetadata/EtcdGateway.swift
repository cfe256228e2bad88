// Requests to etcd with several endpoints: the one that answered last is asked first.

import Glibc
import HTTPClient
import KVBase
import Synchronization
import Threads

/// A blocking, thread-safe client of etcd's JSON gateway. Any request may be sent more than once,
/// so mutations use comparisons to stay idempotent.
final class EtcdGateway: Sendable {
    private struct State {
        var endpoint = 0
        /// The authentication token. It is nil if a login is needed, and empty while etcd's authentication is disabled.
        var token: String?
        /// Whether any endpoint has responded. Until then, a connection error may mean a port that only serves gRPC.
        var hasResponded = false
        /// The duration of the longest failed login since the last successful one, by endpoint index. The next login's
        /// timeout is twice as long, up to `workTimeout`.
        var failedLogins: [Int: Duration] = [:]
    }

    private static let responseBytesMax = 256 << 20
    /// The timeout of requests that may be slow on a busy etcd: a page of a range, or a login.
    private static let workTimeout = Duration.seconds(10)

    private let settings: EtcdSettings
    private let client: HTTPClient
    private let state = Mutex(State())
    private let ending = HTTPAbort()

    init(_ settings: EtcdSettings) throws(DatabaseError) {
        precondition(!settings.endpoints.isEmpty)
        self.settings = settings
        var security = HTTPSecurity()
        security.authorityFile = settings.authorityFile
        security.certificateFile = settings.certificateFile
        security.keyFile = settings.keyFile
        security.usesProxies = false
        client = try HTTPClient(security)
    }

    /// Aborts running requests, and fails all later ones.
    func close() { ending.abort() }

    /// Posts `body` to etcd's API `path` and decodes the response. Transient failures are retried, across endpoints,
    /// until `timeout`, by default the settings' `totalTimeout`, runs out.
    func call<Message: EtcdMessage>(
        _ path: String, _ body: Bytes, timeout: Duration? = nil
    ) throws(EtcdFailure) -> Message {
        let end = monotonicNow() + nanoseconds(timeout ?? settings.totalTimeout)
        var round = 0
        var earlier: EtcdFailure?
        while true {
            let endpoint = state.withLock { $0.endpoint }
            let failure: EtcdFailure
            let isHere: Bool
            do throws(EtcdError) {
                return try attempt(endpoint, path, body, until: end)
            } catch {
                failure = applyRemedy(error, at: endpoint)
                isHere = error.remedy == .again
            }
            guard case .unavailable = failure else { throw failure }
            round += 1
            // Pause before asking the same endpoint again, and after each round of all endpoints.
            let pause: UInt64 =
                isHere || round % settings.endpoints.count == 0 ? 100_000_000 : 0
            guard !ending.isAborted, monotonicNow() + Nanoseconds(pause) < end else {
                // An attempt that the deadline cut short says nothing about the cause, so prefer the previous error.
                throw monotonicNow() + .milliseconds(5) < end ? failure : earlier ?? failure
            }
            earlier = failure
            if pause > 0 { usleep(useconds_t(pause / 1_000)) }
        }
    }

    /// Sends a streaming request to the current endpoint, without retries, and passes each decoded message to `receive`
    /// until `receive` returns false, the stream ends or it is aborted. Returns why the stream ended.
    func stream<Message: EtcdMessage>(
        _ path: String, _ body: Bytes, abort: HTTPAbort,
        receive: @escaping (Message) -> Bool
    ) -> EtcdFailure {
        let endpoint = state.withLock { $0.endpoint }
        let lines = LineSplitter<Message>(endpoint: settings.endpoints[endpoint])
        do throws(EtcdError) {
            let time = nanoseconds(timeout(of: EtcdPath.authenticate, at: endpoint))
            try haveToken(endpoint, monotonicNow() + time)
        } catch {
            return applyRemedy(error, at: endpoint)
        }
        var request = request(endpoint, path, body)
        request.timeout = nil
        do throws(DatabaseError) {
            let response = try client.stream(request, abort: abort) { piece in
                lines.take(piece, receive)
            }
            lines.finish()
            if let broken = lines.broken { return broken }
            if let error = lines.error { return applyRemedy(error, at: endpoint) }
            guard response.isSuccess else {
                return applyRemedy(
                    EtcdError(response, from: settings.endpoints[endpoint]), at: endpoint)
            }
            // Etcd may close a watch whose token it rejects without saying why, so log in again.
            state.withLock { $0.token = nil }
            return .unavailable("etcd closed the watch stream")
        } catch {
            if !abort.isAborted { moveOn(from: endpoint) }
            return .unavailable(error.message)
        }
    }

    /// Switches to the next endpoint, because the current one is faulty.
    func moveOn() { moveOn(from: state.withLock { $0.endpoint }) }

    // MARK: Helpers

    /// Prepares the next attempt as the error's remedy requires, by switching to the next endpoint or discarding the
    /// token. Returns the error as a failure, which is `refused` if no retry can help.
    private func applyRemedy(_ error: EtcdError, at endpoint: Int) -> EtcdFailure {
        switch error.remedy {
        case .again, .none: break
        case .elsewhere: moveOn(from: endpoint)
        case .newToken:
            guard settings.user != nil else { return .refused(code: error.code, error.message) }
            state.withLock { $0.token = nil }
            moveOn(from: endpoint)
        }
        return EtcdFailure(error)
    }

    private func moveOn(from endpoint: Int) {
        state.withLock { state in
            if state.endpoint == endpoint {
                state.endpoint = (endpoint + 1) % settings.endpoints.count
            }
        }
    }

    private func request(_ endpoint: Int, _ path: String, _ body: Bytes) -> HTTPRequest {
        var request = HTTPRequest("POST", settings.endpoints[endpoint] + path, body: body)
        request.headers = [HTTPHeader("Content-Type", "application/json")]
        let token = state.withLock { $0.token ?? "" }
        if !token.isEmpty { request.headers.append(HTTPHeader("Authorization", token)) }
        request.connectTimeout = settings.attemptTimeout
        request.responseBytesMax = Self.responseBytesMax
        return request
    }

    private func attempt<Message: EtcdMessage>(
        _ endpoint: Int, _ path: String, _ body: Bytes, until end: Instant
    ) throws(EtcdError) -> Message {
        try haveToken(endpoint, end)
        do throws(EtcdError) {
            return try send(endpoint, path, body, end)
        } catch {
            // Without a token, etcd may take the user from its gateway's own certificate.
            let lacksToken =
                error.code == EtcdError.permissionDenied && state.withLock { $0.token == "" }
            guard settings.user != nil, error.remedy == .newToken || lacksToken else { throw error }
        }
        try authenticate(endpoint, end)
        return try send(endpoint, path, body, end)
    }

    private func send<Message: EtcdMessage>(
        _ endpoint: Int, _ path: String, _ body: Bytes, _ end: Instant
    ) throws(EtcdError) -> Message {
        var request = request(endpoint, path, body)
        let left = end - monotonicNow()
        request.timeout = min(
            timeout(of: path, at: endpoint),
            .nanoseconds(Int64(clamping: max(left.count, 1_000_000))))
        let name = settings.endpoints[endpoint]
        let response: HTTPResponse
        do throws(DatabaseError) {
            response = try client.perform(request, abort: ending)
        } catch {
            var failure = EtcdError(error)
            if !state.withLock({ $0.hasResponded }) { failure.message += EtcdError.gatewayAdvice }
            throw failure
        }
        state.withLock { $0.hasResponded = true }
        guard response.isSuccess else { throw EtcdError(response, from: name) }
        let reply: EtcdReply<Message>
        do throws(DatabaseError) {
            reply = try EtcdReply(parsing: response.body)
        } catch {
            throw EtcdError(DatabaseError(error.code, "\(name): \(error.message)"))
        }
        switch reply {
        case .message(let message): return message
        case .failure(let error): throw EtcdError(error, status: response.status, from: name)
        }
    }

    private func timeout(of path: String, at endpoint: Int) -> Duration {
        let needed: Duration =
            switch path {
            case EtcdPath.range: Self.workTimeout
            // Etcd hashes the password even after a client gave up, so logins repeated at a fixed
            // rate delay each other.
            case EtcdPath.authenticate:
                min(state.withLock { $0.failedLogins[endpoint] ?? .zero } * 2, Self.workTimeout)
            default: .zero
            }
        return max(settings.attemptTimeout, needed)
    }

    private func haveToken(_ endpoint: Int, _ end: Instant) throws(EtcdError) {
        if settings.user != nil, state.withLock({ $0.token == nil }) {
            try authenticate(endpoint, end)
        }
    }

    private func authenticate(
        _ endpoint: Int, _ end: Instant
    ) throws(EtcdError) {
        guard let user = settings.user else { return }
        state.withLock { $0.token = nil }
        let began = monotonicNow()
        let response: EtcdLogin
        do throws(EtcdError) {
            response = try send(
                endpoint, EtcdPath.authenticate,
                EtcdRequest.authenticate(user: user, password: settings.password ?? ""), end)
        } catch {
            // Continue without a token, as etcd's own client does, so that authentication can be enabled without
            // downtime.
            if error.isAuthDisabled { return state.withLock { $0.token = "" } }
            let took = Duration.nanoseconds((monotonicNow() - began).count)
            state.withLock {
                $0.failedLogins[endpoint] = max($0.failedLogins[endpoint] ?? .zero, took)
            }
            throw error
        }
        guard !response.token.isEmpty else {
            throw EtcdError(
                DatabaseError(
                    .malformed,
                    "\(settings.endpoints[endpoint]): etcd authentication returned no token for user \(user)"
                ))
        }
        state.withLock { ($0.token, $0.failedLogins) = (response.token, [:]) }
    }

    private func nanoseconds(_ duration: Duration) -> Nanoseconds {
        Nanoseconds(UInt64(max(0, duration / .nanoseconds(1))))
    }
}

/// Splits a stream into lines, and decodes each as JSON. Used by one thread.
private final class LineSplitter<Message: EtcdMessage> {
    /// The length limit of a line, in bytes. A lagging watch receives up to 1,000 revisions per line, which can exceed
    /// it.
    private let lineBytesMax = 64 << 20
    private let endpoint: String
    private var line: Bytes = []
    private(set) var broken: EtcdFailure?
    /// The error that a line contained instead of a result.
    private(set) var error: EtcdError?

    init(endpoint: String) { self.endpoint = endpoint }

    func take(_ piece: UnsafeRawBufferPointer, _ receive: (Message) -> Bool) -> Bool {
        var rest = piece[...]
        while let end = rest.firstIndex(of: 0x0A) {
            line += rest[..<end]
            rest = rest[(end + 1)...]
            defer { line.removeAll(keepingCapacity: true) }
            do throws(DatabaseError) {
                switch try EtcdReply<Message>(parsing: line) {
                case .message(let message): guard receive(message) else { return false }
                case .failure(let status):
                    error = EtcdError(status, status: 200, from: endpoint)
                    return false
                }
            } catch {
                broken = .unavailable(error.message)
                return false
            }
        }
        line += rest
        if line.count > lineBytesMax {
            line = []
            broken = .refused(
                code: EtcdFailure.outOfRange, "a received line exceeds the length limit")
        }
        return broken == nil
    }

    /// Checks the bytes after the last newline for an error from etcd, which may arrive without a final newline, and
    /// stores it in `error`.
    func finish() {
        guard let status = try? EtcdStatus(parsing: line) else { return }
        error = error ?? EtcdError(status, status: 200, from: endpoint)
    }
}

/// Returns the time of the monotonic system clock, which is used for the timeouts of etcd requests.
func monotonicNow() -> Instant { Instant(systemClock: CLOCK_MONOTONIC) }
