import KVBase
import NodeCore
import RPC
import WireProtocol

/// A router's or tool's connection to this node. It collects each turn's responses in frames of a few megabytes.
final class RouterSession {
    static let frameBytes = 4 << 20
    /// A response above `largeResponseBytes` is postponed while this many bytes are unsent.
    static let unsentBytesMax = 2 << 20
    static let largeResponseBytes = 16 << 10
    /// No further request is executed while the unsent responses exceed this size.
    private static let backlogBytesMax = 16 << 20
    /// No further request is executed once the postponed requests use this many bytes. It equals what a router leaves
    /// unanswered, so that one busy key does not hold up the router's other clients.
    private static let postponedBytesMax = 64 << 20
    /// The bytes of unread frames, and of postponed requests, that do not count against `NodeMemory`, so that requests
    /// always arrive.
    private static let unclaimedBytesMax = 4 << 20

    /// The work done for a session's requests before their execution: receiving frames and reading ahead. It is charged
    /// to the next batch of requests.
    struct Preparation {
        var frames: UInt64 = 0
        var readAhead = Nanoseconds.zero
    }

    let connection: RPCConnection
    let slot: Int32
    let generation: UInt32
    @exclusivity(unchecked) var postponed = PostponedRequests()
    /// The memory of `postponed` beyond `unclaimedBytesMax`, and whether it fits; nil while there is none.
    private var postponedClaim: (claim: NodeMemory.Claim, fits: Bool)?
    var unread = UnreadFrames()
    /// The memory of `unread` beyond `unclaimedBytesMax`; nil while there is none.
    private var unreadClaim: NodeMemory.Claim?
    let lane = ReadLane()
    /// The number of requests at the front of `unread` that the `ReadLane` could not answer and has left to the event
    /// loop; nil if there are none.
    private(set) var leftByLane: Int?
    /// Whether the session is queued for the flush at the end of the turn.
    @exclusivity(unchecked) var isDirty = false
    private var output = ByteWriter()
    /// The cost reports of single requests. They are sent in one frame ahead of `output`, because alternating with the
    /// responses would take two frames for each request.
    private var costs = ByteWriter()
    /// The size of the responses that wait for a confirmation, and of all that ever have.
    @exclusivity(unchecked) private var held = (now: 0, ever: 0)
    private var frameStart = -1
    private var frameKind = FrameKind.responses
    private var reservedCosts: CostFrame?
    private var hasAnnouncedCosts = false
    @exclusivity(unchecked) private var preparation = Preparation()

    init(connection: RPCConnection, slot: Int32, generation: UInt32) {
        self.connection = connection
        self.slot = slot
        self.generation = generation
    }

    /// Whether a response of `bytes` should wait: it is large, and so much is unsent that it would delay other clients
    /// and the requests of this turn.
    func isBusy(for bytes: Int) -> Bool {
        bytes > Self.largeResponseBytes && unsentBytes >= Self.unsentBytesMax
    }

    private var unsentBytes: Int { output.count + connection.pendingBytes + held.now }

    /// Counts responses that wait for a majority's confirmation as unsent.
    func didHold(_ byteCount: Int) { held = (held.now + byteCount, held.ever &+ byteCount) }
    func didRelease(_ byteCount: Int) { held.now -= byteCount }

    /// Whether the peer has left too many responses unread.
    var isCongested: Bool { unsentBytes >= Self.backlogBytesMax }

    /// Whether the session's new requests must stay in `unread`, because too many responses are unsent or too many
    /// requests are postponed.
    var isBacklogged: Bool { isCongested || postponedClaim?.fits == false }

    /// Counts `postponed` against the node's memory. Call this whenever it has changed.
    func limitPostponed(within memory: NodeMemory) {
        let excess = postponed.memoryBytes - Self.unclaimedBytesMax
        guard excess > 0 else {
            postponedClaim = nil
            return
        }
        let claim = postponedClaim?.claim ?? NodeMemory.Claim(on: memory)
        let fits = claim.overdraw(to: excess) && postponed.memoryBytes < Self.postponedBytesMax
        postponedClaim = (claim, fits)
    }

    /// Counts `unread` against the node's memory, and reads from the connection only while it fits. Call this whenever
    /// `unread` has changed.
    func limitUnread(within memory: NodeMemory) {
        let excess = unread.memoryBytes - Self.unclaimedBytesMax
        guard excess > 0 else {
            if unreadClaim.take() != nil { connection.resumeReading() }
            return
        }
        let claim = unreadClaim ?? NodeMemory.Claim(on: memory)
        unreadClaim = claim
        if claim.overdraw(to: excess), !unread.isFull {
            connection.resumeReading()
        } else {
            connection.pauseReading()
        }
    }

    func respond(as kind: FrameKind = .responses, _ body: (inout ByteWriter) -> Void) {
        if kind != frameKind {
            endFrame()
            frameKind = kind
        }
        if frameStart < 0 { frameStart = Frame.begin(kind, in: &output) }
        let responseStart = output.count
        body(&output)
        guard output.count - frameStart > Self.frameBytes else { return }
        Frame.end(frameStart, of: kind, lastMessage: responseStart, in: &output)
        frameStart = -1
    }

    /// A count that grows by the size of each response while a frame of requests is executed.
    var outputBytes: Int { output.count &+ held.ever }

    func didReceiveFrame() { preparation.frames += 1 }
    func didReadAhead(for time: Nanoseconds) {
        preparation.readAhead = preparation.readAhead + time
    }

    func takePreparation() -> Preparation { exchange(&preparation, with: Preparation()) }

    /// Sends an empty cost report, once per session, so that the router knows before its first requests that it need
    /// not estimate their costs. Operator tools get none, because they have no use for the frame.
    func announceCosts() {
        guard !exchange(&hasAnnouncedCosts, with: true), connection.peer?.role == .router else {
            return
        }
        connection.send(.requestCosts) { _ in }
    }

    /// Reports CPU time for a request that has no response yet.
    func report(_ time: Nanoseconds, isExecution: Bool = false, for waiter: Waiter) {
        var rest = time
        repeat {
            let part = min(rest, RequestCost.timeMax)
            if costs.count == 0 { _ = Frame.begin(.requestCosts, in: &costs) }
            CostFrame.write(part, isExecution: isExecution, for: waiter, into: &costs)
            rest = rest - part
        } while rest > .zero
        if costs.count > Self.frameBytes { handOverCosts() }
    }

    /// Tells the router to charge additional quota for a request that has no response yet. Does nothing for other
    /// peers, since only routers enforce quotas.
    func report(_ surcharge: Surcharge) {
        guard connection.peer?.role == .router else { return }
        respond(as: .surcharges) { surcharge.encode(into: &$0) }
    }

    /// Tells a router that a request is delayed, but not lost. Does nothing for operator tools, which do not
    /// expect the message.
    func keepAlive(_ waiter: Waiter) {
        if connection.peer?.role == .router { report(.zero, isExecution: true, for: waiter) }
    }

    /// Reserves space for the cost report of the responses that follow. Call `fillReservedCosts` before those responses
    /// are passed to the connection.
    func reserveCosts() {
        endFrame()
        reservedCosts = CostFrame(reservingIn: &output)
    }

    func fillReservedCosts(_ charges: [(waiter: Waiter, time: Nanoseconds)]) {
        reservedCosts.take()?.fill(charges, in: &output)
    }

    /// Hands the collected frames to the connection, which sends them at the end of the turn.
    func flush() {
        isDirty = false
        handOver()
    }

    func didRead(_ count: Int) { leftByLane = leftByLane.flatMap { $0 > count ? $0 - count : nil } }

    /// Records that the session's `ReadLane` has left `left` requests to the event loop.
    func didRunLane(leaving left: Int) { leftByLane = left > 0 ? left : nil }

    private func handOver() {
        precondition(reservedCosts == nil, "internal error: a reserved frame was not filled")
        endFrame()
        handOverCosts()
        if output.count > 0 { connection.takeFrames(from: &output) }
    }

    private func handOverCosts() {
        guard costs.count > 0 else { return }
        Frame.end(0, in: &costs)
        connection.takeFrames(from: &costs)
    }

    private func endFrame() {
        guard frameStart >= 0 else { return }
        Frame.end(frameStart, in: &output)
        frameStart = -1
    }
}
