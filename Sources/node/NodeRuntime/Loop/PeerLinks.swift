// Outgoing connections to other nodes: each node speaks on connections that it dialled and listens
// on those it accepted.

import EventLoop
import KVBase
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import WireProtocol

/// One outgoing connection and the messages that this turn collected for it.
final class PeerLink {
    static let frameBytes = 4 << 20
    /// Replication messages are dropped while this many bytes are unsent. Raft resends what matters.
    static let backlogBytesMax = 64 << 20
    /// The unsent bytes that a link may have however many the others have, so that slow peers do not cut off the rest.
    static let backlogBytesMin = 1 << 20

    let target: NodeID
    let address: SocketAddress
    fileprivate var client: RPCClient?
    private unowned let links: PeerLinks
    private var output = ByteWriter()
    private var frameStart = -1
    private(set) var isQueued = false
    /// Whether the last attempt to connect was refused, or the connection broke.
    fileprivate(set) var isLost = false
    /// The number of messages dropped because there was no connection or too much was unsent.
    fileprivate(set) var sendFailures: UInt64 = 0
    fileprivate(set) var meter = LinkMeter()
    fileprivate var pulse = PeerPulse()

    init(target: NodeID, address: SocketAddress, links: PeerLinks) {
        self.target = target
        self.address = address
        self.links = links
    }

    /// Whether a link with `unsentBytes` may take another replication message, while the links have `all` unsent.
    static func admits(behind unsentBytes: Int, of all: some Sequence<Int>, within totalMax: Int)
        -> Bool
    {
        unsentBytes < backlogBytesMin
            || unsentBytes < backlogBytesMax && all.reduce(0, +) < totalMax
    }

    /// Like `admits`, for a low-priority frame. Such frames get a quarter of each limit.
    static func hasSpace(behind unsentBytes: Int, of all: some Sequence<Int>, within totalMax: Int)
        -> Bool
    {
        admits(behind: 4 * unsentBytes, of: all, within: totalMax / 4)
    }

    var isOpen: Bool { client?.connection != nil }
    fileprivate var unsentBytes: Int { output.count + (client?.connection?.pendingBytes ?? 0) }

    func append(_ message: PeerMessage) {
        guard let connection = client?.connection,
            links.admits(behind: connection.pendingBytes)
        else {
            sendFailures += 1
            return
        }
        if frameStart < 0 { frameStart = Frame.begin(.peerMessages, in: &output) }
        let messageStart = output.count
        message.encode(into: &output)
        if output.count - frameStart > Self.frameBytes {
            Frame.end(frameStart, of: .peerMessages, lastMessage: messageStart, in: &output)
            frameStart = -1
        }
        queue()
    }

    /// Makes sure that this turn sends a frame of replication messages, even if it has none.
    fileprivate func sendPulse() {
        guard frameStart < 0, client?.connection?.isCongested == false else { return }
        frameStart = Frame.begin(.peerMessages, in: &output)
        queue()
    }

    func append(_ kind: FrameKind, _ body: (inout ByteWriter) -> Void) {
        guard isOpen else {
            sendFailures += 1
            return
        }
        endFrame()
        Frame.append(kind, to: &output, body)
        queue()
    }

    func flush() {
        isQueued = false
        endFrame()
        guard output.count > 0 else { return }
        guard let connection = client?.connection else {
            output = ByteWriter()
            return
        }
        connection.takeFrames(from: &output)
    }

    fileprivate func measure(now: Instant) {
        guard let tcp = client?.connection?.statistics else { return }
        let sample = LinkMeter.Sample(
            sent: tcp.sent, retransmitted: tcp.retransmitted, duplicates: tcp.duplicates,
            silence: tcp.isRetrying ? tcp.sinceAcknowledgment : .zero,
            isPeerFull: tcp.peerWindow == 0)
        meter.observe(sample, now: now)
    }

    private func queue() {
        guard !isQueued else { return }
        isQueued = true
        links.queued.append(self)
    }

    private func endFrame() {
        guard frameStart >= 0 else { return }
        Frame.end(frameStart, in: &output)
        frameStart = -1
    }
}

extension PeerLink: RPCConnectionDelegate {
    func connectionDidOpen(_ connection: RPCConnection) {
        isLost = false
        meter.connectionDidOpen()
        connection.didMeasure = { [weak self, unowned links] trip in
            self?.meter.record(ping: trip.duration)
            links.didMeasure(trip)
        }
        links.didConnect(target)
    }

    func connection(
        _ connection: RPCConnection, didReceive kind: FrameKind, body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        throw DatabaseError(
            .malformed, "protocol error: unexpected \(kind) message on an outgoing peer connection")
    }

    func connectionDidClose(_ connection: RPCConnection, reason: DatabaseError?) {
        isLost = true
        meter.connectionDidClose()
        links.didDisconnect(target, reason)
    }
}

/// Holds the node's outgoing connections to other nodes, one for each peer in the cluster map.
final class PeerLinks {
    fileprivate var queued: [PeerLink] = []
    @exclusivity(unchecked) private var links = SortedRecords<NodeID, PeerLink>()
    private let transport: RPCTransport
    /// The limit for the unsent bytes of all links together.
    private let unsentBytesMax: Int
    private let hello: (_ expects: NodeID) -> Hello
    private let tuning: Tuning
    /// Called when a connection breaks or cannot be made.
    var didLose: (NodeID, DatabaseError?) -> Void = { _, _ in }
    var didOpen: (NodeID) -> Void = { _ in }
    /// Called when a ping gets its response.
    var didMeasure: (RoundTrip) -> Void = { _ in }

    init(
        transport: RPCTransport, unsentBytesMax: Int, tuning: Tuning,
        hello: @escaping (_ expects: NodeID) -> Hello
    ) {
        self.tuning = tuning
        self.unsentBytesMax = unsentBytesMax
        self.transport = transport
        self.hello = hello
    }

    /// Sets the peers to connect to. Dials those that are new or have a new address, and closes the connections to
    /// nodes that are not in `addresses`.
    func update(_ addresses: [(NodeID, SocketAddress)]) {
        for (node, address) in addresses where links[node]?.address != address {
            links[node]?.client?.close()
            let link = PeerLink(target: node, address: address, links: self)
            // Counters do not go back when a node has a new address.
            link.sendFailures = links[node]?.sendFailures ?? 0
            link.meter = links[node]?.meter ?? LinkMeter()
            link.meter.connectionDidClose()
            link.pulse = links[node]?.pulse ?? PeerPulse()
            links.set(link, for: node)
            link.client = RPCClient(
                transport: transport, address: address, hello: { [hello] in hello(node) },
                delegate: link)
        }
        for link in links.elements where !addresses.contains(where: { $0.0 == link.target }) {
            links.remove(link.target)
            link.client?.close()
        }
    }

    /// The peers whose connection was refused or broke and has not been reestablished, in order of their IDs.
    var lost: [NodeID] { links.elements.filter(\.isLost).map(\.target) }

    func isOpen(_ node: NodeID) -> Bool { links[node]?.isOpen ?? false }

    /// The node's hello, or nil while there is no connection to it.
    func hello(of node: NodeID) -> Hello? { links[node]?.client?.connection?.peer }

    /// The node's address, or nil while there is no connection to it.
    func reachableAddress(of node: NodeID) -> SocketAddress? {
        isOpen(node) ? links[node]?.address : nil
    }

    /// Whether a link with `unsentBytes` may take another replication message.
    fileprivate func admits(behind unsentBytes: Int) -> Bool {
        PeerLink.admits(
            behind: unsentBytes, of: links.elements.lazy.map(\.unsentBytes), within: unsentBytesMax)
    }

    /// Whether so little is unsent to `node` that low-priority frames may be queued without crowding out replication.
    func hasSpace(to node: NodeID) -> Bool {
        PeerLink.hasSpace(
            behind: links[node]?.unsentBytes ?? 0, of: links.elements.lazy.map(\.unsentBytes),
            within: unsentBytesMax)
    }

    /// The status of the link to every other node, in order of their ids.
    var statuses: [NodeStatus.PeerStatus] {
        links.elements.map {
            NodeStatus.PeerStatus(
                node: $0.target, isOpen: $0.isOpen, sendFailures: $0.sendFailures,
                pendingBytes: $0.client?.connection?.pendingBytes ?? 0, totals: $0.meter.totals)
        }
    }

    /// Reads the kernel's counters of every connection. Call once a second.
    func measure(now: Instant) {
        for link in links.elements { link.measure(now: now) }
    }

    /// Returns the link measurements that are due. Each is returned only once, so call this only when they can be sent.
    func takeReports(now: Instant) -> [LinkMeasurement] {
        let all = Array(links.elements)
        return LinkMeter.due(all.map(\.meter), now: now).map { index in
            let link = all[index]
            return link.meter.takeReport(peer: link.target, now: now)
        }
    }

    func send(
        _ message: Message, group: GroupID, from: ReplicaID, to: ReplicaID, node: NodeID
    ) {
        links[node]?.append(PeerMessage(group: group, from: from, to: to, message: message))
    }

    func send(_ kind: FrameKind, to node: NodeID, _ body: (inout ByteWriter) -> Void) {
        links[node]?.append(kind, body)
    }

    /// Records that a group which this node shares with `node` has fallen asleep.
    func didSleep(with node: NodeID, at now: Instant) {
        links[node]?.pulse.didSleep(at: now, tuning)
    }

    /// Records a frame of replication messages from `node`.
    func didHear(_ node: NodeID, at now: Instant) { links[node]?.pulse.didHear(at: now) }

    /// Sends a heartbeat to each peer that shares a sleeping group. Returns those of them that have just gone silent,
    /// and when they were last heard.
    func pulse(at now: Instant) -> [(node: NodeID, since: Instant)] {
        links.elements.compactMap { link in
            if link.pulse.isNeeded(at: now) { link.sendPulse() }
            return link.pulse.takeSilence(at: now, tuning).map { (link.target, $0) }
        }
    }

    /// Pings every connected peer.
    func ping() {
        for link in links.elements { link.client?.connection?.ping() }
    }

    /// Hands the turn's messages to the connections.
    func flush() {
        guard !queued.isEmpty else { return }
        for link in queued { link.flush() }
        queued.removeAll(keepingCapacity: true)
    }

    func close() {
        for link in links.elements { link.client?.close() }
        links = SortedRecords()
    }

    fileprivate func didConnect(_ node: NodeID) { didOpen(node) }
    fileprivate func didDisconnect(_ node: NodeID, _ reason: DatabaseError?) {
        didLose(node, reason)
    }
}
