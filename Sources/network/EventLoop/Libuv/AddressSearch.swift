import CUV
import Glibc
import KVBase

/// Connects to one of a host name's addresses, trying them in order. The next address is tried at once after a failure,
/// or in parallel after 250 ms without a result. The first socket that connects is kept, and the others are closed.
final class AddressSearch {
    /// How long to wait for one address before the next is tried in parallel.
    private static let attemptDelay = Nanoseconds.milliseconds(250)

    private let driver: UVLoop
    private var rest: ArraySlice<sockaddr_storage>
    private var attempts: [ConnectAttempt] = []
    private var timer: LoopTimer?
    private var failure = UV_EAI_NONAME.rawValue
    private var completion: ((_ status: Int32, _ descriptor: Int32) -> Void)?

    /// Starts connecting. Unless `end` is called first, the loop calls `completion` once: with status 0 and a connected
    /// socket, which the caller then owns, or with the libuv error of the last failed attempt.
    init(
        driver: UVLoop, _ addresses: [sockaddr_storage],
        _ completion: @escaping (_ status: Int32, _ descriptor: Int32) -> Void
    ) {
        self.driver = driver
        rest = addresses[...]
        self.completion = completion
        // Start from a timer, so that `completion` is never called from within this initializer.
        timer = driver.loop.schedule(after: .zero) { [weak self] in self?.tryNext() }
    }

    /// Cancels the search and releases its sockets. It is idempotent.
    func end() {
        completion = nil
        timer?.cancel()
        for attempt in attempts { attempt.end() }
        attempts = []
    }

    private func tryNext() {
        timer?.cancel()
        while let address = rest.popFirst() {
            let attempt = ConnectAttempt(driver: driver) { [weak self] in self?.ended($0, $1) }
            failure = attempt.start(address)
            guard failure == 0 else {
                attempt.end()
                continue
            }
            attempts.append(attempt)
            if !rest.isEmpty {
                timer = driver.loop.schedule(after: Self.attemptDelay) { [weak self] in
                    self?.tryNext()
                }
            }
            return
        }
        if attempts.isEmpty { finish(failure, -1) }
    }

    private func ended(_ attempt: ConnectAttempt, _ status: Int32) {
        attempts.removeAll { $0 === attempt }
        failure = status
        guard status == 0 else {
            attempt.end()
            return tryNext()
        }
        let descriptor = attempt.copyDescriptor()
        attempt.end()
        finish(descriptor < 0 ? UV_EMFILE.rawValue : 0, descriptor)
    }

    private func finish(_ status: Int32, _ descriptor: Int32) {
        let completion = completion
        end()
        completion?(status, descriptor)
    }
}

/// One socket's attempt to connect to one address.
private final class ConnectAttempt: LoopHandle {
    private var completion: ((ConnectAttempt, Int32) -> Void)?

    init(driver: UVLoop, _ completion: @escaping (ConnectAttempt, Int32) -> Void) {
        self.completion = completion
        super.init(driver: driver, byteCount: MemoryLayout<uv_tcp_t>.size)
        let status = uv_tcp_init(driver.uv, tcp)
        precondition(status == 0, "internal error: uv_tcp_init failed")
        activate()
    }

    /// Starts to connect, and returns libuv's status. `completion` is called later, and only if the status is 0.
    func start(_ address: sockaddr_storage) -> Int32 {
        let request = UnsafeMutablePointer<uv_connect_t>.allocate(capacity: 1)
        let status = SocketAddress.withSockaddr(address) { address in
            uv_tcp_connect(request, tcp, address) { request, status in
                let attempt: ConnectAttempt = LoopHandle.owner(
                    request!.pointee.handle.pointee.data)
                request!.deallocate()
                attempt.completion?(attempt, status)
            }
        }
        if status != 0 { request.deallocate() }
        return status
    }

    /// Duplicates the socket's descriptor, so that it outlives this attempt. Returns a negative
    /// number on failure.
    func copyDescriptor() -> Int32 {
        var descriptor: Int32 = -1
        guard uv_fileno(uvHandle, &descriptor) == 0 else { return -1 }
        return fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
    }

    func end() {
        completion = nil
        closeHandle()
    }

    private var tcp: UnsafeMutablePointer<uv_tcp_t> {
        raw.assumingMemoryBound(to: uv_tcp_t.self)
    }
}
