import CCurl
import Glibc
import KVBase
import Threads

/// Runs one libcurl transfer at a time, and keeps its connections open for the next.
///
/// `@unchecked`: one thread at a time uses it, and libcurl's handles may move between threads.
final class TransferHandle: @unchecked Sendable {
    /// The libcurl multi handle. It is the only part that another thread may touch, and only by
    /// `curl_multi_wakeup`.
    private let multi: OpaquePointer
    private let easy: OpaquePointer
    /// libcurl's detailed message for the last failure.
    private let detail: UnsafeMutablePointer<CChar>
    /// A transfer that moves fewer bytes than this within its stall timeout counts as stalled.
    private static let progressBytesMin = 4_096

    /// The libcurl multi handle, wrapped so that another thread can wake it. The pointer cannot dangle, because each
    /// transfer unregisters its wake function before it returns.
    private struct Wakeable: @unchecked Sendable {
        let multi: OpaquePointer
    }

    init?() {
        guard let multi = curl_multi_init() else { return nil }
        guard let easy = curl_easy_init() else {
            curl_multi_cleanup(multi)
            return nil
        }
        self.multi = OpaquePointer(multi)
        self.easy = OpaquePointer(easy)
        detail = .allocate(capacity: Int(CURL_ERROR_SIZE))
    }

    deinit {
        curl_easy_cleanup(UnsafeMutableRawPointer(easy))
        curl_multi_cleanup(UnsafeMutableRawPointer(multi))
        detail.deallocate()
    }

    /// The state of one request in which libcurl's write callback collects the response body.
    private final class Outcome {
        let easy: UnsafeMutableRawPointer
        let bytesMax: Int
        let receive: ((UnsafeRawBufferPointer) -> Bool)?
        var body: Bytes = []
        var isEnough = false
        var isTooLong = false

        init(
            easy: UnsafeMutableRawPointer, bytesMax: Int,
            receive: ((UnsafeRawBufferPointer) -> Bool)?
        ) {
            self.easy = easy
            self.bytesMax = bytesMax
            self.receive = receive
        }

        /// Passes part of a 2xx response's body to `receive`, if that is set, or else adds it to `body`. Returns false
        /// to end the transfer, if `receive` wants no more or the body would exceed `bytesMax`.
        func append(_ piece: UnsafeRawBufferPointer) -> Bool {
            if let receive, (200..<300).contains(rk_curl_status(easy)) {
                isEnough = !receive(piece)
                return !isEnough
            }
            isTooLong = body.count + piece.count > bytesMax
            if !isTooLong { body += piece }
            return !isTooLong
        }
    }

    func run(
        _ request: HTTPRequest, _ security: HTTPSecurity, abort: HTTPAbort?,
        receive: ((UnsafeRawBufferPointer) -> Bool)?, _ progress: (Int) -> Void
    ) throws(HTTPFailure) -> HTTPResponse {
        let handle = UnsafeMutableRawPointer(easy)
        let response = Outcome(
            easy: handle, bytesMax: request.responseBytesMax, receive: receive)
        var list: UnsafeMutablePointer<curl_slist>?
        for header in request.headers {
            // Without a value: libcurl's own header of that name is left out.
            list = curl_slist_append(
                list, header.value.isEmpty ? "\(header.name):" : "\(header.name): \(header.value)")
        }
        defer { curl_slist_free_all(list) }
        curl_easy_reset(handle)
        detail.pointee = 0
        var codes = options(request, security, headers: list)
        codes += [
            rk_curl_set_pointer(
                handle, CURLOPT_WRITEDATA, Unmanaged.passUnretained(response).toOpaque()),
            rk_curl_set_sink(handle, CURLOPT_WRITEFUNCTION) { bytes, size, count, context in
                guard let bytes, let context else { return 0 }
                let response = Unmanaged<Outcome>.fromOpaque(context).takeUnretainedValue()
                let piece = UnsafeRawBufferPointer(start: bytes, count: size * count)
                return response.append(piece) ? piece.count : 0
            },
        ]
        for code in codes where code != CURLE_OK { throw failure(code, request) }
        let ended: CURLcode?
        if let body = request.body {
            ended = body.withUnsafeBytes { bytes in
                _ = rk_curl_set_size(
                    handle, CURLOPT_POSTFIELDSIZE_LARGE, curl_off_t(bytes.count))
                // Nil would mean: ask a callback for the body.
                let start = bytes.baseAddress ?? UnsafeRawPointer(handle)
                _ = rk_curl_set_pointer(handle, CURLOPT_POSTFIELDS, start)
                return transfer(abort, stall: request.stallTimeout) {
                    progress(Int(rk_curl_sent(handle)))
                }
            }
        } else {
            ended = transfer(abort, stall: request.stallTimeout) {
                progress(Int(rk_curl_received(handle)))
            }
        }
        return try withExtendedLifetime(response) { () throws(HTTPFailure) in
            guard let ended else {
                throw HTTPFailure(.connection, "\(Self.origin(request.url)): aborted")
            }
            if response.isTooLong {
                throw HTTPFailure(
                    .response,
                    "\(Self.origin(request.url)): the response is longer than"
                        + " \(request.responseBytesMax) bytes")
            }
            guard ended == CURLE_OK || response.isEnough else { throw failure(ended, request) }
            var tag: UnsafeMutablePointer<curl_header>?
            return HTTPResponse(
                status: rk_curl_status(handle), body: response.body,
                date: UInt64(exactly: rk_curl_date(handle)),
                hasEntityTag: curl_easy_header(handle, "ETag", 0, UInt32(CURLH_HEADER), -1, &tag)
                    == CURLHE_OK)
        }
    }

    private func options(
        _ request: HTTPRequest, _ security: HTTPSecurity,
        headers: UnsafeMutablePointer<curl_slist>?
    ) -> [CURLcode] {
        let handle = UnsafeMutableRawPointer(easy)
        var codes: [CURLcode] = [
            rk_curl_set_text(handle, CURLOPT_URL, request.url),
            rk_curl_set_number(handle, CURLOPT_NOSIGNAL, 1),
            // Otherwise a timeout or an abort waits for a stalled DNS lookup. Its thread ends by itself.
            rk_curl_set_number(handle, CURLOPT_QUICK_EXIT, 1),
            rk_curl_set_pointer(handle, CURLOPT_ERRORBUFFER, detail),
            rk_curl_set_number(handle, CURLOPT_HTTP_VERSION, Int(CURL_HTTP_VERSION_1_1)),
            rk_curl_set_text(handle, CURLOPT_PROTOCOLS_STR, "http,https"),
            rk_curl_set_number(
                handle, CURLOPT_CONNECTTIMEOUT_MS, Self.milliseconds(request.connectTimeout)),
            // Waiting for "100 Continue" costs a second with servers that never send it.
            rk_curl_set_number(handle, CURLOPT_EXPECT_100_TIMEOUT_MS, 1),
            // A stream is silent for long; a dead peer must be noticed nevertheless.
            rk_curl_set_number(handle, CURLOPT_TCP_KEEPALIVE, 1),
            rk_curl_set_number(handle, CURLOPT_TCP_KEEPIDLE, 5),
            rk_curl_set_number(handle, CURLOPT_TCP_KEEPINTVL, 2),
            rk_curl_set_pointer(handle, CURLOPT_HTTPHEADER, headers),
        ]
        if request.method == "HEAD" {
            codes.append(rk_curl_set_number(handle, CURLOPT_NOBODY, 1))
        } else {
            codes.append(rk_curl_set_text(handle, CURLOPT_CUSTOMREQUEST, request.method))
        }
        if let timeout = request.timeout {
            codes.append(
                rk_curl_set_number(handle, CURLOPT_TIMEOUT_MS, Self.milliseconds(timeout)))
        }
        let texts: [(CURLoption, String?)] = [
            (CURLOPT_CAINFO, security.authorityFile),
            (CURLOPT_SSLCERT, security.certificateFile),
            (CURLOPT_SSLKEY, security.keyFile),
            (CURLOPT_USERNAME, security.user),
            (CURLOPT_PASSWORD, security.password),
            (CURLOPT_NOPROXY, security.usesProxies ? nil : "*"),
        ]
        for (option, text) in texts {
            if let text { codes.append(rk_curl_set_text(handle, option, text)) }
        }
        if let pem = security.authorities {
            codes += [
                rk_curl_set_blob(handle, CURLOPT_CAINFO_BLOB, pem, pem.count),
                rk_curl_set_text(handle, CURLOPT_CAINFO, nil),
            ]
        }
        if security.authorityFile != nil || security.authorities != nil {
            // libcurl would trust the system's CA directory as well.
            codes.append(rk_curl_set_text(handle, CURLOPT_CAPATH, nil))
        }
        return codes
    }

    /// Runs the transfer, and returns its result or nil if it was aborted. `step` is called
    /// whenever something may have been sent or received.
    private func transfer(_ abort: HTTPAbort?, stall: Duration?, _ step: () -> Void) -> CURLcode? {
        let multiHandle = UnsafeMutableRawPointer(multi)
        let easyHandle = UnsafeMutableRawPointer(easy)
        let wakeable = Wakeable(multi: multi)
        let token = abort?.addWaker {
            curl_multi_wakeup(UnsafeMutableRawPointer(wakeable.multi))
        }
        defer { if let token { abort?.removeWaker(token) } }
        guard curl_multi_add_handle(multiHandle, easyHandle) == CURLM_OK else {
            return CURLE_OUT_OF_MEMORY
        }
        defer { curl_multi_remove_handle(multiHandle, easyHandle) }
        let pollMilliseconds = Int32(min(1_000, stall.map(Self.milliseconds) ?? .max))
        var progress = (bytes: 0, at: Instant.monotonic)
        while abort?.isAborted != true {
            var running: Int32 = 0
            guard curl_multi_perform(multiHandle, &running) == CURLM_OK else {
                return CURLE_OUT_OF_MEMORY
            }
            step()
            var result = CURLE_OK
            if rk_curl_is_done(multiHandle, &result) != 0 { return result }
            if let stall {
                let bytes = Int(rk_curl_sent(easyHandle) + rk_curl_received(easyHandle))
                // The counts restart when libcurl replaces a connection that the server has closed.
                if abs(bytes - progress.bytes) >= Self.progressBytesMin {
                    progress = (bytes, .monotonic)
                }
                guard
                    Instant.monotonic - progress.at
                        < .milliseconds(UInt64(Self.milliseconds(stall)))
                else {
                    return CURLE_OPERATION_TIMEDOUT
                }
            }
            guard curl_multi_poll(multiHandle, nil, 0, pollMilliseconds, nil) == CURLM_OK else {
                return CURLE_OUT_OF_MEMORY
            }
        }
        return nil
    }

    private func failure(_ code: CURLcode, _ request: HTTPRequest) -> HTTPFailure {
        let cause: HTTPFailure.Cause =
            switch code {
            case CURLE_OPERATION_TIMEDOUT: .timeout
            case CURLE_PEER_FAILED_VERIFICATION, CURLE_SSL_CACERT_BADFILE: .certificate
            case CURLE_UNSUPPORTED_PROTOCOL, CURLE_WEIRD_SERVER_REPLY: .response
            default: .connection
            }
        var reason = String(cString: curl_easy_strerror(code))
        let number = rk_curl_errno(UnsafeMutableRawPointer(easy))
        if code == CURLE_COULDNT_CONNECT, number != 0 {
            reason += ": " + String(cString: strerror(number))
        } else if cause != .timeout, code != CURLE_COULDNT_CONNECT, detail.pointee != 0,
            strcmp(detail, reason) != 0
        {
            // Timeouts and connect failures are excluded, because their details contain durations, which would make
            // each failure look new in logs.
            reason += ": " + String(cString: detail)
        }
        return HTTPFailure(cause, "\(Self.origin(request.url)): \(reason)")
    }

    /// Returns the scheme, host and port of `url`, for error messages, which must not show the path and query.
    private static func origin(_ url: String) -> Substring {
        guard let scheme = url.firstRange(of: "://") else { return url[...] }
        let end = url[scheme.upperBound...].firstIndex(of: "/") ?? url.endIndex
        return url[..<end]
    }

    private static func milliseconds(_ duration: Duration) -> Int {
        max(1, Int(duration / .milliseconds(1)))
    }
}
