// One connection of a run, with its requests in flight.

import EventLoop
import KVBase
import RESP

final class BenchLane: TCPConnectionDelegate {
    private static let reusedBytesMax = 16 << 10
    /// The encoded command that names the connection, so that `kvctl load who` and CLIENT LIST identify kvbench.
    private static let setName = CommandEncoder.encode("CLIENT", "SETNAME", "kvbench")

    private unowned let run: BenchRun
    private var connection: TCPConnection?
    private var isOpen = false
    private var scanner = ReplyScanner()
    private var awaitsGreeting = false
    /// Whether the reply to CLIENT SETNAME is outstanding. It follows the reply to the initial AUTH or PING, if any.
    private var awaitsName = false
    /// Whether to send CLIENT SETNAME on connecting. False once the server has closed a connection instead of replying.
    private var sendsName = true
    /// Whether the first attempt to connect has ended, with the connection either ready for requests or failed.
    private var isSettled = false
    /// The requests in flight, in a ring buffer of `pipeline` slots.
    private var requests: [BenchRequest]
    private var oldest = 0
    private(set) var inFlight = 0
    /// With `--wait`, each write is followed by WAIT. This holds the reply to the oldest request's write until the
    /// reply to its WAIT arrives.
    private var written: ReplyScanner.Reply?
    /// The encoded writes of read-modify-write requests whose reads were answered. They count as in
    /// flight, and are sent before anything else.
    private var unsent: Bytes = []

    init(_ run: BenchRun) {
        self.run = run
        requests = Array(repeating: BenchRequest(), count: run.options.pipeline)
    }

    /// The requests in flight, oldest first.
    var waiting: [BenchRequest] {
        (0..<inFlight).map { requests[(oldest + $0) % requests.count] }
    }

    func connect() {
        connection = TCPConnection.connect(
            loop: run.loop, to: SocketAddress(host: run.options.host, port: run.options.port),
            timeout: .seconds(5), security: run.tls, delegate: self)
    }

    func connectionDidConnect(_ connection: TCPConnection) {
        isOpen = true
        (awaitsGreeting, awaitsName) = (!run.greeting.isEmpty, sendsName)
        if isGreeting { connection.write(run.greeting + (sendsName ? Self.setName : [])) }
        run.laneDidConnect()
        if !isGreeting { settle() }
        fill()
    }

    private var isGreeting: Bool { awaitsGreeting || awaitsName }

    private func settle() {
        guard !isSettled else { return }
        isSettled = true
        run.laneDidSettle()
    }

    func connection(_ connection: TCPConnection, didReceive bytes: UnsafeRawBufferPointer) {
        let now = run.loop.now
        var isUnasked = false
        let isWellFormed = scanner.scan(bytes) { reply in
            if awaitsGreeting {
                awaitsGreeting = false
                return run.didGreet(reply)
            }
            if awaitsName {
                // The name is optional, so an error such as NOPERM is ignored.
                awaitsName = false
                return
            }
            guard inFlight > 0 else {
                isUnasked = true
                return
            }
            receive(reply, now: now)
        }
        guard isWellFormed, !isUnasked else {
            run.didReceiveMalformedReply()
            connection.close()
            return
        }
        if !isGreeting { settle() }
        fill()
    }

    func connectionDidDrain(_ connection: TCPConnection) {}

    func connectionDidClose(_ connection: TCPConnection, reason: DatabaseError?) {
        let lost = waiting
        // Proxies such as twemproxy close the connection after a command that they do not know.
        let mayRefuseName = isOpen && awaitsName
        if mayRefuseName { sendsName = false }
        inFlight = 0
        oldest = 0
        scanner = ReplyScanner()
        written = nil
        unsent = []
        isOpen = false
        self.connection = nil
        guard !run.isOver else { return }
        if mayRefuseName, !isSettled, lost.isEmpty {
            run.loop.schedule(after: .milliseconds(1)) { [weak self] in self?.connect() }
            return
        }
        run.laneDidClose(inFlight: lost, reason: reason)
        settle()
        run.endIfDone()
        run.loop.schedule(after: .milliseconds(100)) { [weak self] in self?.connect() }
    }

    /// Sends any pending read-modify-write writes, and up to `most` new requests if the pipeline has room, in one
    /// socket write. Returns false if it sent no new request.
    @discardableResult
    func fill(most: Int = .max) -> Bool {
        guard isOpen else { return false }
        var bytes = unsent
        unsent = []
        let now = run.loop.now
        var count = 0
        while count < most, inFlight < requests.count, let request = run.nextRequest(at: now) {
            run.encode(request, to: &bytes)
            append(request)
            count += 1
        }
        if bytes.isEmpty { run.endIfDone() }
        unsent = connection?.write(consume bytes, reusingUpTo: Self.reusedBytesMax) ?? []
        return count > 0
    }

    private func append(_ request: BenchRequest) {
        requests[(oldest + inFlight) % requests.count] = request
        inFlight += 1
    }

    /// Handles a reply to the oldest request in flight.
    private func receive(_ reply: ReplyScanner.Reply, now: Instant) {
        var request = requests[oldest]
        var reply = reply
        if request.isWriting, run.options.replicas > 0 {
            guard let first = written else {
                written = reply
                return
            }
            written = nil
            reply = outcome(of: first, replicas: reply)
        }
        oldest = oldest + 1 == requests.count ? 0 : oldest + 1
        inFlight -= 1
        if case .value(let nulls) = reply, request.operation != .list { run.didMiss(nulls) }
        if request.operation == .modify, !request.isWriting, !reply.isError {
            request.isWriting = true
            run.encode(request, to: &unsent)
            append(request)
        } else {
            run.didAnswer(reply, request, now: now)
        }
    }

    /// Combines the replies to a write and to the WAIT that followed it. Returns an error if either failed or too few
    /// replicas acknowledged the write, and otherwise the write's reply.
    private func outcome(
        of write: ReplyScanner.Reply, replicas: ReplyScanner.Reply
    ) -> ReplyScanner.Reply {
        if write.isError || replicas.isError { return write.isError ? write : replicas }
        if case .number(let count) = replicas, count >= run.options.replicas { return write }
        return .error("unreplicated")
    }
}
