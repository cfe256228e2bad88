// A listening socket of libuv.

import CUV
import Glibc
import KVBase

final class UVListener: LoopHandle, ListeningSocket {
    let localAddress: SocketAddress
    var accept: (((any TCPSocket)?) -> Void)?

    /// Listens on a bound socket, and takes ownership of it. With a nil `backlog`, a socket that already listens keeps
    /// its backlog.
    init(driver: UVLoop, adopting descriptor: Int32, backlog: Int?) throws(DatabaseError) {
        let address =
            SocketAddress(of: descriptor)
            ?? SocketAddress(host: "descriptor \(descriptor)", port: 0)
        localAddress = address
        super.init(driver: driver, byteCount: MemoryLayout<uv_tcp_t>.size)
        var status = uv_tcp_init(driver.uv, tcp)
        guard status == 0 else {
            abandon()
            Glibc.close(descriptor)
            throw DatabaseError(uv: status, "listen on \(address)")
        }
        activate()
        status = uv_tcp_open(tcp, descriptor)
        if status != 0 { Glibc.close(descriptor) }
        if status == 0 {
            let backlog = backlog ?? Self.queueLength(of: descriptor)
            status = uv_listen(stream, Int32(clamping: backlog)) { handle, status in
                let listener: UVListener = LoopHandle.owner(handle!.pointee.data)
                listener.didConnect(status)
            }
        }
        guard status == 0 else {
            close()
            throw DatabaseError(uv: status, "listen on \(address)")
        }
    }

    /// Returns the backlog of a listening socket, or `SOMAXCONN` if it is unknown. For listening sockets, the kernel
    /// reports the backlog in the `tcpi_sacked` field of `tcp_info`.
    private static func queueLength(of descriptor: Int32) -> Int {
        var info = tcp_info()
        var length = socklen_t(MemoryLayout<tcp_info>.size)
        let status = getsockopt(descriptor, Int32(IPPROTO_TCP), TCP_INFO, &info, &length)
        return status == 0 && info.tcpi_sacked > 0 ? Int(info.tcpi_sacked) : Int(SOMAXCONN)
    }

    func close() {
        accept = nil
        closeHandle()
    }

    override func tearDown() { close() }

    private func didConnect(_ status: Int32) {
        accept?(status == 0 ? UVSocket.accept(driver: driver, from: stream) : nil)
    }

    private var tcp: UnsafeMutablePointer<uv_tcp_t> {
        raw.assumingMemoryBound(to: uv_tcp_t.self)
    }

    private var stream: UnsafeMutablePointer<uv_stream_t> {
        raw.assumingMemoryBound(to: uv_stream_t.self)
    }
}
