// TCP between simulated processes, and its faults.

import KVBase

/// Streams are ordered and reliable until they are reset. Different connections overtake each other.
public final class SimulatedNetwork {
    public struct Conditions: Sendable {
        /// The one-way delay of a packet is uniform between these.
        public var delayMin = Nanoseconds.microseconds(50)
        public var delayMax = Nanoseconds.microseconds(500)
        /// Packets per thousand that take up to `spikeMax` longer, as after a loss, and hold up their stream.
        public var spikesPerThousand: UInt64 = 0
        public var spikeMax = Nanoseconds.milliseconds(200)
        /// Writes per thousand that are split at a random byte.
        public var fragmentsPerThousand: UInt64 = 20
        /// Bytes that a stream holds, sent but unread, before the writer has to wait.
        public var windowBytes = 256 << 10

        public init() {}
    }

    public typealias Tap = (_ from: SimulatedProcess, _ to: SimulatedProcess, _ bytes: Bytes) ->
        Void

    private struct Route: Hashable {
        let from: Int
        let to: Int
    }

    private static let ephemeralPorts: ClosedRange<UInt16> = 32_768...60_999

    public var conditions = Conditions()
    /// Sees each write as it leaves. Blocking its route from here holds that write too.
    public var tap: Tap?
    unowned let world: World
    private var random: SeededRandom
    private var blocked: Set<Route> = []
    private var listeners: [SocketAddress: SimulatedListener] = [:]
    private var links: [Link] = []
    private var lastPort = ephemeralPorts.upperBound

    init(world: World, random: SeededRandom) {
        self.world = world
        self.random = random
    }

    // MARK: Faults

    /// Nothing gets through in this direction. As TCP retransmits, packets arrive after `unblock`
    /// unless their connection has timed out.
    public func block(from: SimulatedProcess, to: SimulatedProcess) {
        if from !== to { blocked.insert(Route(from: from.index, to: to.index)) }
    }

    public func unblock(from: SimulatedProcess, to: SimulatedProcess) {
        blocked.remove(Route(from: from.index, to: to.index))
        for link in links { link.retransmit() }
    }

    /// Blocks both directions between `process` and all others that exist now.
    public func isolate(_ process: SimulatedProcess) {
        for other in world.processes {
            block(from: process, to: other)
            block(from: other, to: process)
        }
    }

    /// Unblocks everything.
    public func heal() {
        blocked = []
        for link in links { link.retransmit() }
    }

    public func isBlocked(from: SimulatedProcess, to: SimulatedProcess) -> Bool {
        !blocked.isEmpty && blocked.contains(Route(from: from.index, to: to.index))
    }

    /// Resets the connections of `process`, or only those with `peer`. Packets in flight are lost.
    public func resetConnections(of process: SimulatedProcess, with peer: SimulatedProcess? = nil) {
        for link in links where link.connects(process) && link.connects(peer ?? process) {
            link.reset()
        }
    }

    // MARK: For sockets

    func bind(_ listener: SimulatedListener) throws(DatabaseError) {
        let address = listener.localAddress
        guard listeners[address] == nil else {
            throw DatabaseError(.unavailable, "listen on \(address): the address is already in use")
        }
        listeners[address] = listener
    }

    func unbind(_ listener: SimulatedListener) {
        if listeners[listener.localAddress] === listener { listeners[listener.localAddress] = nil }
    }

    func listener(at address: SocketAddress) -> SimulatedListener? { listeners[address] }

    func ephemeralPort() -> UInt16 {
        lastPort =
            Self.ephemeralPorts.contains(lastPort + 1)
            ? lastPort + 1 : Self.ephemeralPorts.lowerBound
        return lastPort
    }

    /// Nil if no machine has that address.
    func link(from process: SimulatedProcess, to address: SocketAddress) -> Link? {
        guard let peer = world.processes.first(where: { $0.host == address.host }) else {
            return nil
        }
        links.removeAll(where: \.isFinished)
        let link = Link(
            client: process, port: ephemeralPort(), server: peer, port: address.port)
        links.append(link)
        return link
    }

    func drawDelay() -> Nanoseconds {
        let delay =
            conditions.delayMin + random.duration(upTo: conditions.delayMax - conditions.delayMin)
        guard random.chance(conditions.spikesPerThousand, in: 1_000) else { return delay }
        return delay + random.duration(upTo: conditions.spikeMax)
    }

    /// Where to split a write of `count` bytes, if at all.
    func drawSplit(of count: Int) -> Int? {
        guard count > 1, random.chance(conditions.fragmentsPerThousand, in: 1_000) else {
            return nil
        }
        return 1 + Int(random.below(UInt64(count - 1)))
    }

    func shutDown() {
        tap = nil
        links = []
    }
}
