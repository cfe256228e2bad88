import EventLoop
import KVBase
import SimulatedHosts

/// A TCP connection of a simulated client. It can be used from outside its process.
final class ClientSocket: TCPConnectionDelegate {
    private let process: SimulatedProcess
    private let didReceive: (UnsafeRawBufferPointer) -> Void
    private let didBreak: () -> Void
    private var connection: TCPConnection?

    /// Neither handler is called after `close`.
    init(
        process: SimulatedProcess, address: SocketAddress,
        didReceive: @escaping (UnsafeRawBufferPointer) -> Void, didBreak: @escaping () -> Void
    ) {
        (self.process, self.didReceive, self.didBreak) = (process, didReceive, didBreak)
        process.perform {
            connection = .connect(
                loop: process.loop, to: address, timeout: .seconds(2), delegate: self)
        }
    }

    func write(_ bytes: Bytes) { process.perform { connection?.write(bytes) } }

    func close() {
        process.perform { connection?.close() }
        connection = nil
    }

    func connectionDidConnect(_ connection: TCPConnection) {}
    func connectionDidDrain(_ connection: TCPConnection) {}

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        didReceive(bytes)
    }

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        if self.connection.take() != nil { didBreak() }
    }
}
