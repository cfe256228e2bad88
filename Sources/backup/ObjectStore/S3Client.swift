// Sends S3 requests, with timeouts, retries and credential renewal.

import Glibc
import HTTPClient
import KVBase
import Synchronization
import Threads

final class S3Client: Sendable {
    /// The status for a range that lies outside the object.
    static let emptyRange = 416

    /// The size limit of a response, which exceeds any object that this product stores.
    private static let objectBytesMax = 4 << 30
    /// The pause before the first retry. It then doubles, and has jitter so that nodes do not retry together.
    private static let pauseMin = Nanoseconds.milliseconds(100)
    /// The time after the first attempt within which retries may start.
    private static let retryTime = Nanoseconds.seconds(15)
    /// How long retries may start if the endpoint has never responded, and so is probably misconfigured.
    private static let firstRetryTime = Nanoseconds.seconds(4)
    /// The seconds without progress after which an attempt is abandoned. `first` applies until the request has stalled
    /// once; it is then sent again on another connection with the limit `second`, which suffices for a slow server.
    /// `first` exceeds the connect timeout, so that a failed connection does not count as a stall.
    private static let stallSeconds = (first: 6, second: 60)
    /// The number of body bytes for which an upload's stall timeout is extended by one second. Large uploads need
    /// longer, because buffers and the server's disk write hide their progress.
    private static let bytesPerSecondMin = 256 << 10

    private let settings: S3Store.Settings
    private let credentials: S3Credentials
    private let http: HTTPClient
    private let aborting = HTTPAbort()
    private let hasResponded = Atomic(false)
    private let date = Mutex<UInt64?>(nil)

    init(_ settings: S3Store.Settings, _ credentials: S3Credentials, connections: Int)
        throws(DatabaseError)
    {
        self.settings = settings
        self.credentials = credentials
        var security = HTTPSecurity()
        security.authorityFile = settings.authorityFile
        http = try HTTPClient(security, idleConnectionsMax: connections)
    }

    /// The server's time at its last response, in seconds since 1970.
    var clock: UInt64? { date.withLock { $0 } }

    func abort() { aborting.abort() }

    /// Sends `request` and returns what `read` makes of the response. Transient failures are retried, which is safe
    /// because all requests are idempotent. `read` may throw to reject a successful response, and so cause a retry.
    func send<Value>(
        _ request: S3Request, progress: (Int) -> Void = { _ in },
        read: (HTTPResponse) throws(S3Error) -> Value
    ) throws(S3Error) -> Value {
        let began = Instant.monotonic
        var pause = Self.pauseMin
        var (hasStalled, hasRenewed) = (false, false)
        while true {
            let keys = try currentKeys()
            let stall =
                (hasStalled ? Self.stallSeconds.second : Self.stallSeconds.first)
                + (request.body?.count ?? 0) / Self.bytesPerSecondMin
            let sent = Instant.monotonic
            let failure: S3Error
            do throws(S3Error) {
                return try read(try attempt(request, keys, stall: stall, progress))
            } catch {
                failure = error
            }
            let now = Instant.monotonic
            let end =
                began
                + (hasResponded.load(ordering: .relaxed) ? Self.retryTime : Self.firstRetryTime)
            switch failure.remedy {
            case .again where !hasStalled && now - sent >= .seconds(UInt64(stall)):
                hasStalled = true
            case .again where now + pause < end:
                guard sleep(until: now + pause + Nanoseconds(.random(in: 0...pause.count / 2)))
                else { throw failure }
                pause = pause * 2
            // Only once: a credential process may return new keys each time.
            case .newKeys where !hasRenewed:
                hasRenewed = true
                try renew(keys, after: failure)
            default: throw failure
            }
        }
    }

    private func attempt(
        _ request: S3Request, _ keys: S3Keys, stall: Int, _ progress: (Int) -> Void
    ) throws(S3Error) -> HTTPResponse {
        var signed = request.signed(with: keys, settings, now: time(nil))
        if request.method == "GET", request.name != nil {
            signed.responseBytesMax = Self.objectBytesMax
        }
        signed.timeout = nil
        signed.stallTimeout = .seconds(stall)
        let response: HTTPResponse
        do throws(DatabaseError) {
            response = try http.perform(signed, abort: aborting, progress: progress)
        } catch {
            throw S3Error(.again, error.message)
        }
        hasResponded.store(true, ordering: .relaxed)
        date.withLock { $0 = response.date ?? $0 }
        let isRanged = request.headers.contains { $0.name == "Range" }
        if isRanged, response.status == Self.emptyRange { return response }
        if let failure = S3Error(response, from: settings.endpoint) { throw failure }
        return response
    }

    private func currentKeys() throws(S3Error) -> S3Keys {
        do throws(DatabaseError) {
            return try credentials.current(abort: aborting)
        } catch {
            throw S3Error(error.code == .unavailable ? .again : .none, error.message)
        }
    }

    /// Fetches new credentials after the server rejected `keys`. Throws the original `failure` if the credentials have
    /// not changed.
    private func renew(_ keys: S3Keys, after failure: S3Error) throws(S3Error) {
        do throws(DatabaseError) {
            if try credentials.replacing(keys, abort: aborting) != keys { return }
        } catch {
            throw S3Error(failure.remedy, "\(failure.message); \(error.message)")
        }
        throw failure
    }

    /// Sleeps until `end`. Returns false if the client was aborted.
    private func sleep(until end: Instant) -> Bool {
        while !aborting.isAborted, Instant.monotonic < end { usleep(20_000) }
        return !aborting.isAborted
    }
}
