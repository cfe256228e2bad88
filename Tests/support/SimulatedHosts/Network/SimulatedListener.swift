// A listening socket of a simulated process.

import EventLoop
import KVBase

final class SimulatedListener: ListeningSocket {
    let localAddress: SocketAddress
    var accept: (((any TCPSocket)?) -> Void)?
    private let loop: SimulatedLoop
    private let network: SimulatedNetwork

    init(loop: SimulatedLoop, port: UInt16) throws(DatabaseError) {
        let process = loop.scheduler.process
        self.loop = loop
        network = process.world.network
        localAddress = process.address(port: port == 0 ? network.ephemeralPort() : port)
        try network.bind(self)
    }

    /// The kernel has accepted a connection; the process gets it in a later turn.
    func enqueue(_ link: Link) {
        let socket = loop.openSocket()
        socket.attach(to: link, as: .server)
        loop.post { [self] in
            if let accept { accept(socket) } else { socket.close() }
        }
    }

    func close() {
        accept = nil
        network.unbind(self)
    }
}
