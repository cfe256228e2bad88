import CUV
import Glibc
import KVBase

/// A libuv TCP socket with `TCP_NODELAY` and keep-alive.
final class UVSocket: LoopHandle, TCPSocket {
    @exclusivity(unchecked) var events: TCPConnection.SocketEvents?
    /// The address that was given to `connect`, for error messages.
    private var target = ""
    /// The running attempts to connect to the target's addresses, if it has several. Nil once they have ended.
    private var search: AddressSearch?
    /// The buffers of the write in progress, which must stay alive while libuv reads from them.
    private var writing: [ArraySlice<UInt8>] = []

    init(driver: UVLoop) {
        super.init(driver: driver, byteCount: MemoryLayout<uv_tcp_t>.size)
        let status = uv_tcp_init(driver.uv, tcp)
        precondition(status == 0, "internal error: uv_tcp_init failed")
        activate()
    }

    // MARK: Opening

    static func accept(driver: UVLoop, from listener: UnsafeMutablePointer<uv_stream_t>)
        -> UVSocket?
    {
        let socket = UVSocket(driver: driver)
        guard uv_accept(listener, socket.stream) == 0 else {
            socket.close()
            return nil
        }
        socket.setOptions()
        return socket
    }

    func connect(to address: SocketAddress) {
        target = address.description
        guard let targets = address.targets else { return NameLookup.start(self, address) }
        connect(to: targets)
    }

    func didLookUp(_ addresses: [sockaddr_storage]) {
        guard !isClosing else { return }
        events?.didLookUp()
        connect(to: AddressOrder.sorted(addresses))
    }

    func lookupFailed(_ status: Int32) {
        events?.didFail(DatabaseError(uv: status, "look up \(target)"))
    }

    private func connect(to addresses: [sockaddr_storage]) {
        guard addresses.count == 1 else {
            search = AddressSearch(driver: driver, addresses) { [unowned self] status, descriptor in
                search = nil
                didConnect(status == 0 ? adopt(descriptor) : status)
            }
            return
        }
        let request = UnsafeMutablePointer<uv_connect_t>.allocate(capacity: 1)
        let status = SocketAddress.withSockaddr(addresses[0]) { address in
            uv_tcp_connect(request, tcp, address) { request, status in
                let socket: UVSocket = LoopHandle.owner(request!.pointee.handle.pointee.data)
                request!.deallocate()
                socket.didConnect(status)
            }
        }
        if status != 0 {
            request.deallocate()
            didConnect(status)
        }
    }

    private func adopt(_ descriptor: Int32) -> Int32 {
        let status = uv_tcp_open(tcp, descriptor)
        if status != 0 { Glibc.close(descriptor) }
        return status
    }

    private func didConnect(_ status: Int32) {
        guard !isClosing, let events else { return }
        guard status == 0 else {
            return events.didFail(DatabaseError(uv: status, "connect to \(target)"))
        }
        setOptions()
        events.didConnect()
    }

    // MARK: Options

    private func setOptions() {
        uv_tcp_nodelay(tcp, 1)
        uv_tcp_keepalive(tcp, 1, 30)
    }

    func setSilenceMax(_ time: Nanoseconds) {
        set(TCP_USER_TIMEOUT, to: UInt32(clamping: time.count / 1_000_000))
    }

    func cork() { set(TCP_CORK, to: 1) }

    private func set(_ option: Int32, to value: UInt32) {
        guard let descriptor else { return }
        var value = value
        setsockopt(
            descriptor, Int32(IPPROTO_TCP), option, &value, socklen_t(MemoryLayout<UInt32>.size))
    }

    // MARK: Reading

    func startReading() {
        uv_read_start(
            stream,
            { handle, _, buffer in
                let socket: UVSocket = LoopHandle.owner(handle!.pointee.data)
                buffer!.pointee = uv_buf_t(UnsafeRawBufferPointer(socket.events!.readBuffer))
            },
            { stream, count, buffer in
                let socket: UVSocket = LoopHandle.owner(stream!.pointee.data)
                socket.didRead(count, buffer!.pointee.base)
            })
    }

    func stopReading() { uv_read_stop(stream) }

    private func didRead(_ count: Int, _ base: UnsafeMutablePointer<CChar>?) {
        // Zero means "nothing now" and is no event.
        guard count != 0, let events else { return }
        if count > 0 { return events.didRead(UnsafeRawBufferPointer(start: base, count: count)) }
        switch Int32(truncatingIfNeeded: count) {
        case UV_ENOBUFS.rawValue where events.deferRead(): break
        case UV_EOF.rawValue: events.didReadEnd()
        case let status: events.didFail(DatabaseError(uv: status, "read"))
        }
    }

    // MARK: Writing

    func tryWrite(_ bytes: UnsafeRawBufferPointer) throws(DatabaseError) -> Int {
        var buffer = uv_buf_t(bytes)
        let status = uv_try_write(stream, &buffer, 1)
        if status < 0, status != UV_EAGAIN.rawValue { throw DatabaseError(uv: status, "write") }
        return max(0, Int(status))
    }

    func write(_ batch: [ArraySlice<UInt8>]) throws(DatabaseError) {
        // The pointers outlive the closures: `writing` owns the storage, which is not mutated.
        writing = batch
        let buffers = batch.map { $0.withUnsafeBytes { uv_buf_t($0) } }
        let request = UnsafeMutablePointer<uv_write_t>.allocate(capacity: 1)
        let status = uv_write(request, stream, buffers, UInt32(buffers.count)) { request, status in
            // libuv completes or cancels all writes before the close callback.
            let socket: UVSocket = LoopHandle.owner(request!.pointee.handle.pointee.data)
            request!.deallocate()
            socket.writing = []
            socket.events?.didWrite(failure: status == 0 ? nil : DatabaseError(uv: status, "write"))
        }
        guard status == 0 else {
            request.deallocate()
            writing = []
            throw DatabaseError(uv: status, "write")
        }
    }

    var unwrittenBytes: Int { isClosing ? 0 : uv_stream_get_write_queue_size(stream) }

    // MARK: Closing

    func shutDownWrites() -> Bool { descriptor.map { shutdown($0, Int32(SHUT_WR)) == 0 } ?? false }

    func close() {
        search?.end()
        search = nil
        closeHandle()
    }

    override func handleDidClose() { events.take()?.didClose() }

    override func tearDown() { events?.loopWillClose() }

    // MARK: Properties

    var hasPeerLeft: Bool {
        guard let descriptor else { return true }
        var info = tcp_info()
        var length = socklen_t(MemoryLayout<tcp_info>.size)
        let status = getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &length)
        return status == 0 && [TCP_CLOSE_WAIT, TCP_CLOSE].contains { $0 == Int(info.tcpi_state) }
    }

    var remoteAddress: SocketAddress? {
        isClosing ? nil : SocketAddress.of(tcp, uv_tcp_getpeername)
    }

    var localAddress: SocketAddress? { isClosing ? nil : SocketAddress.of(tcp, uv_tcp_getsockname) }

    var descriptor: Int32? {
        var number: Int32 = -1
        return !isClosing && uv_fileno(uvHandle, &number) == 0 ? number : nil
    }

    var statistics: TCPStatistics? { descriptor.flatMap { TCPStatistics(descriptor: $0) } }

    private var tcp: UnsafeMutablePointer<uv_tcp_t> { raw.assumingMemoryBound(to: uv_tcp_t.self) }

    private var stream: UnsafeMutablePointer<uv_stream_t> {
        raw.assumingMemoryBound(to: uv_stream_t.self)
    }
}

extension uv_buf_t {
    fileprivate init(_ bytes: UnsafeRawBufferPointer) {
        let base = bytes.baseAddress?.assumingMemoryBound(to: CChar.self)
        self.init(base: UnsafeMutablePointer(mutating: base), len: bytes.count)
    }
}
