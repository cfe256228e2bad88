// One TCP connection as the network and the two kernels see it.

import KVBase

/// Carries packets in order between two sockets, and outlives them until the last packet has arrived.
final class Link {
    enum Side {
        case client
        case server

        var peer: Side { self == .client ? .server : .client }
    }

    enum Packet {
        case connect
        case accept
        case data(Bytes)
        case end
        case reset
    }

    /// One side, with what it has sent.
    private final class Endpoint {
        let process: SimulatedProcess
        let port: UInt16
        var socket: SimulatedSocket?
        var inFlight: [(arrival: Instant, packet: Packet)] = []
        /// Sent, and not yet read by the peer's process.
        var unreadBytes = 0
        /// Since when the first packet in flight has been blocked.
        var heldSince: Instant?

        init(process: SimulatedProcess, port: UInt16) {
            self.process = process
            self.port = port
        }
    }

    private let world: World
    private let network: SimulatedNetwork
    private let client: Endpoint
    private let server: Endpoint
    /// After a reset, no later byte may arrive: the stream would have a gap.
    private var isBroken = false

    init(client: SimulatedProcess, port clientPort: UInt16, server: SimulatedProcess, port: UInt16)
    {
        world = client.world
        network = world.network
        self.client = Endpoint(process: client, port: clientPort)
        self.server = Endpoint(process: server, port: port)
    }

    private subscript(side: Side) -> Endpoint { side == .client ? client : server }

    var isFinished: Bool {
        client.socket == nil && server.socket == nil && client.inFlight.isEmpty
            && server.inFlight.isEmpty
    }

    func connects(_ process: SimulatedProcess) -> Bool {
        client.process === process || server.process === process
    }

    func address(of side: Side) -> SocketAddress {
        self[side].process.address(port: self[side].port)
    }

    func setSocket(_ socket: SimulatedSocket?, at side: Side) { self[side].socket = socket }

    // MARK: Sending

    /// Returns how many bytes fit into the window.
    func write(_ bytes: UnsafeRawBufferPointer, from side: Side) -> Int {
        let count = min(bytes.count, network.conditions.windowBytes - self[side].unreadBytes)
        guard count > 0 else { return 0 }
        self[side].unreadBytes += count
        world.record(UInt64(count))
        let data = Bytes(UnsafeRawBufferPointer(rebasing: bytes[..<count]))
        if let split = network.drawSplit(of: count) {
            send(.data(Bytes(data[..<split])), from: side)
            send(.data(Bytes(data[split...])), from: side)
        } else {
            send(.data(data), from: side)
        }
        network.tap?(self[side].process, self[side.peer].process, data)
        return count
    }

    func didRead(_ count: Int, at side: Side) {
        self[side.peer].unreadBytes -= count
        self[side.peer].socket?.windowDidOpen()
    }

    func send(_ packet: Packet, from side: Side) {
        guard !isBroken else { return }
        let sender = self[side]
        let arrival = sender.process.clock.trueTime + network.drawDelay()
        sender.inFlight.append((arrival, packet))
        world.schedule(at: arrival) { [self] in deliver(from: side) }
    }

    /// Drops the packets in flight, and tells each side as soon as it can be reached.
    func reset() {
        guard !isBroken else { return }
        for side in [Side.client, .server] {
            self[side].inFlight = []
            send(.reset, from: side)
        }
        isBroken = true
    }

    func retransmit() {
        for side in [Side.client, .server] where self[side].heldSince != nil {
            world.schedule(after: network.drawDelay()) { [self] in deliver(from: side) }
        }
    }

    // MARK: Delivery

    private func deliver(from side: Side) {
        let sender = self[side]
        var hasDelivered = false
        defer { if hasDelivered { self[side.peer].socket?.didReceivePackets() } }
        while let (arrival, packet) = sender.inFlight.first, arrival <= world.now {
            guard !network.isBlocked(from: sender.process, to: self[side.peer].process) else {
                return hold(sender)
            }
            sender.heldSince = nil
            sender.inFlight.removeFirst()
            receive(packet, at: side.peer)
            hasDelivered = true
        }
    }

    private func receive(_ packet: Packet, at side: Side) {
        if let socket = self[side].socket { return socket.receive(packet) }
        switch packet {
        case .connect:
            guard let listener = network.listener(at: address(of: side)) else {
                return send(.reset, from: side)
            }
            send(.accept, from: side)
            listener.enqueue(self)
        case .accept, .data: send(.reset, from: side)
        case .end, .reset: break
        }
    }

    private func hold(_ sender: Endpoint) {
        guard sender.heldSince == nil else { return }
        let since = world.now
        sender.heldSince = since
        guard let timeout = sender.socket?.silenceMax else { return }
        world.schedule(after: timeout) { [self] in
            guard sender.heldSince == since else { return }
            sender.socket?.fail("connection timed out")
            reset()
        }
    }
}
