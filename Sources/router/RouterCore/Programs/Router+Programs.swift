// Connects `OutgoingPrograms`, `IncomingReplies` and `ScriptKills` to the nodes and the sessions.

import KVBase
import LeaderCommands
import RESP
import RedisCommands
import ShardCore
import WireProtocol

extension Router {
    /// How often the fetches that wait for memory are tried again.
    private static let fetchInterval = Nanoseconds.milliseconds(20)
    /// How long a fetch waits for memory. It is longer than `StallWatch.delay`, and half as long as a node keeps replies.
    private static let fetchDelayMax = Nanoseconds.seconds(10)

    // MARK: Programs in pieces

    /// Handles a leader's request for pieces of a large program's commands, by sending them. Sends empty pieces if no
    /// client waits for the program any more.
    public func receivePieceRequest(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        tick()
        var reader = ByteReader(body)
        let request = try PieceRequest(from: &reader)
        let token = PieceRequest.program(of: request.transfer).token
        let destination = core.destination(of: token, sentTo: node)
        if let destination { core.extendDeadlines(of: destination.client, now: now) }
        let pieces = destination.flatMap { outgoing[$0] } ?? Pieces()
        for index in request.indexes {
            pieces[index].withUnsafeBytes { content in
                let piece = Piece(transfer: request.transfer, index: index, content: content)
                host.send(.piece, to: node) { piece.encode(into: &$0) }
            }
        }
    }

    // MARK: Replies in pieces

    /// Starts fetching the replies that `response` announces in pieces, and returns true; the response is handled when
    /// the fetch ends. Returns false if the response is not the successful response to a program in flight.
    /// `resolution` is set if the response is a later leader's report on the outcome of the write with that serial.
    func fetchesReplies(
        of response: Response, from node: NodeID,
        resolution: (serial: UInt32, group: GroupID, term: Term)? = nil
    ) throws(DatabaseError) -> Bool {
        guard response.error == nil, response.token < core.operations.count else { return false }
        let operation = core.operations[Int(response.token)]
        guard operation.code.isProgram, operation.state != .free,
            resolution == nil || resolution?.serial == UInt32(truncatingIfNeeded: operation.serial)
        else { return false }
        var reader = ByteReader(response.payload)
        let transfer = try ReplyTransfer(from: &reader)
        guard operation.isInFlight else {
            release(transfer, at: node)
            return false
        }
        let announcement = IncomingReplies.Announcement(
            node: node, token: response.token, serial: operation.serial,
            client: operation.destination.client, user: operation.user,
            reportedBy: resolution.map { ($0.group, $0.term) }, flags: response.flags,
            sequencer: response.sequencer, transfer: transfer,
            result: Bytes(try reader.readRaw(reader.remaining)),
            isRead: operation.code == .query && resolution == nil, receivedAt: now)
        // Reports repeat until the write has ended, but a response must end its operation.
        if !incoming.add(announcement), resolution == nil { end((announcement, nil)) }
        startFetches()
        return true
    }

    public func receivePiece(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        tick()
        var reader = ByteReader(body)
        let piece = try Piece(from: &reader)
        if let client = incoming.client(of: piece, from: node) {
            core.extendDeadlines(of: client, now: now)
        }
        let ending = incoming.receive(piece, from: node, isWanted: isWanted)
        if let ending {
            release(ending.announcement.transfer, at: node)
            end(ending)
        }
        requestPieces()
    }

    /// Cancels the fetches of replies from a node whose connection has ended. Returns true if there were any, in which
    /// case the node has executed programs that are still in flight. Call this before `RequestRouter` learns of the
    /// disconnection.
    func cancelFetches(from node: NodeID) -> Bool {
        guard !incoming.isEmpty else { return false }
        let owesReplies = incoming.announcements.contains { $0.node == node }
        incoming.nodeDidClose(node)
        return owesReplies
    }

    private func isWanted(_ announcement: IncomingReplies.Announcement) -> Bool {
        let operation = core.operations[Int(announcement.token)]
        return operation.isInFlight && operation.serial == announcement.serial
    }

    /// Starts the waiting fetches that fit the memory budget, and polls for the others. A read is refused once it has
    /// waited too long. A write has been applied, so it starts by then, one at a time, at the cost of other clients.
    private func startFetches() {
        var hasOverdueWrite = false
        for fetch in incoming.waiting {
            let isOverdue = now - fetch.receivedAt >= Self.fetchDelayMax
            let isTooLarge = fetch.byteCount > memory.bytesMax
            if !isWanted(fetch) || isTooLarge || isOverdue && fetch.isRead {
                incoming.cancel(fetch)
                release(fetch.transfer, at: fetch.node)
                var error = isTooLarge ? memory.tooLarge : memory.exhausted
                if !fetch.isRead { error.code = .unknownOutcome }
                end((fetch, nil), failure: error)
            } else if !hasOverdueWrite, memory.admit(fetch.byteCount, for: fetch.user) {
                incoming.start(fetch)
            } else if isOverdue, incoming.started.isEmpty {
                memory.didGrow(by: fetch.byteCount)
                incoming.start(fetch)
            } else {
                // Later fetches must not keep it waiting until the node discards its replies.
                hasOverdueWrite = hasOverdueWrite || isOverdue
                core.extendDeadlines(of: fetch.client, now: now)
            }
        }
        requestPieces()
        guard !incoming.waiting.isEmpty, !exchange(&isPollingFetches, with: true) else { return }
        host.schedule(after: Self.fetchInterval) { [weak self] in
            guard let self else { return }
            tick()
            isPollingFetches = false
            startFetches()
        }
    }

    private func requestPieces() {
        for (node, request) in incoming.takeRequests() {
            host.send(.pieceRequest, to: node) { request.encode(into: &$0) }
        }
    }

    private func release(_ transfer: ReplyTransfer, at node: NodeID) {
        let request = PieceRequest(transfer: transfer.id, indexes: 0..<0)
        host.send(.pieceRequest, to: node) { request.encode(into: &$0) }
    }

    /// Delivers a program's response after the fetch of its replies has ended. If the fetch failed, the response
    /// becomes the error `failure`.
    private func end(
        _ ending: IncomingReplies.Ending,
        failure: DatabaseError = DatabaseError(.unknownOutcome, "the node has lost the reply")
    ) {
        let (held, node) = (ending.announcement, ending.announcement.node)
        let error: ErrorCode? = ending.replies == nil ? failure.code : nil
        let verdict: ResponseVerdict
        if let (group, term) = held.reportedBy {
            let resolution = WriteResolution(
                token: held.token, serial: UInt32(truncatingIfNeeded: held.serial), error: error,
                hasPrevious: false)
            verdict =
                core.receive(
                    [resolution], from: node, of: group, in: term, now: now, into: &effects)[
                    0
                ].write
        } else {
            verdict = core.receive(
                from: node, token: held.token, error: error, holders: held.flags.holders, now: now,
                into: &effects)
        }
        fetchedReplies = ending.replies.map { ($0, held.transfer.size.byteCount) }
        let pipeline = error == nil ? clients[held.client]?.pipeline : nil
        pipeline?.fetchedBytes += held.byteCount
        defer {
            fetchedReplies = nil
            // EXEC runs alone, and writes its replies over many turns. The flush of the last ones ends the count.
            if pipeline?.mode != .working { pipeline?.fetchedBytes = 0 }
        }
        let payload = error == nil ? held.result : Bytes(failure.message.utf8)
        payload.withUnsafeBytes {
            deliver(
                OperationResponse(
                    error: error, flags: held.flags, sequencer: held.sequencer, payload: $0),
                verdict, from: node)
        }
    }

    // MARK: SCRIPT KILL

    /// Asks all leaders to end the long scripts of a user, or of all users for nil, and replies to `destination`.
    func killScripts(of user: String?, for destination: Destination) {
        let leaders = Set(core.map.groups.elements.compactMap { core.map.leader(of: $0.id)?.node })
        let nodes = leaders.filter { core.isOpen($0) }
        guard !nodes.isEmpty else {
            return finishKill(destination, leaders.isEmpty ? .notBusy : .unknown)
        }
        let kill = ScriptKill(number: kills.begin(asking: nodes, for: destination), user: user)
        for node in nodes.sorted() { host.send(.scriptKill, to: node) { kill.encode(into: &$0) } }
        host.schedule(after: core.tuning.requestDeadline) { [weak self] in
            guard let self, let destination = kills.cancel(kill.number) else { return }
            tick()
            finishKill(destination, .unknown)
        }
    }

    public func receiveKillOutcome(from node: NodeID, _ body: UnsafeRawBufferPointer)
        throws(DatabaseError)
    {
        tick()
        var reader = ByteReader(body)
        guard let end = kills.receive(try ScriptKill.Outcome(from: &reader), from: node) else {
            return
        }
        finishKill(end.destination, end.verdict)
    }

    private func finishKill(_ destination: Destination, _ verdict: ScriptKills.Verdict) {
        guard let pipeline = clients[destination.client]?.pipeline,
            pipeline.isWaiting(for: destination)
        else { return }
        pipeline.finish(destination.slot) { $0.write(verdict) }
    }
}

extension RESPWriter {
    mutating func write(_ verdict: ScriptKills.Verdict) {
        switch verdict {
        case .killed: ok()
        case .notBusy: error("NOTBUSY", "No scripts in execution right now.")
        case .unknown:
            error(
                DatabaseError(
                    .unavailable, "a node has not responded, and may be running a script; try again"
                ))
        }
    }
}
