// Frames of requests, read as far as a turn has time for.

import EventLoop
import KVBase
import Metrics
import NodeCore
import QuorumCore
import RPC
import ShardCore

extension NodeServer {
    /// How long requests, and the entries of one group, may go on looking into engines in a turn. A look takes
    /// microseconds, but a millisecond on a cold disk or beside long keys, and one command brings tens of thousands: the
    /// groups would lose their leader.
    static let engineShare = Nanoseconds.milliseconds(20)

    /// Writes wait for the end of the turn; reads are answered now. What the turn has no time for is read in the next
    /// ones, as if it were still on its way: so the order of a connection stays. While engines read ahead, or
    /// lanes are wanted, all wait for the end of the turn, so that many frames are dealt with together.
    func receiveRequests(
        _ reader: inout ByteReader, isLed: Bool, _ session: RouterSession
    ) throws(DatabaseError) {
        if isLed {
            metrics.requestFrames.increment()
            session.didReceiveFrame()
            lanePace.didReceive(bytes: reader.remaining)
        }
        let now = now
        let frame = (isLed, times.arrival(at: now, busyNanoseconds: loop.busyNanoseconds))
        let isFirst = session.unread.isEmpty
        // Not behind the timer of another session's backlog.
        let isForLanes =
            isLed && !readsLater && lanePace.isWanted(unread: reader.remaining, at: now)
        if isFirst, !wantsReadAhead, !isForLanes {
            var allowance = Allowance(end: shares.requests.end(from: now), requests: .max)
            try read(&reader, frame, session, &allowance)
            if !reader.isAtEnd { readLater() }
        }
        guard !reader.isAtEnd else { return }
        try session.unread.append(try reader.readRaw(reader.remaining), frame)
        if isFirst { unreadSessions.append(session) }
    }

    /// How far the frames of a session are read.
    private struct Allowance {
        let end: Instant
        var requests: Int

        mutating func takeRequest(at now: Instant) -> Bool {
            guard requests > 0, now <= end else { return false }
            requests -= 1
            return true
        }
    }

    private func read(
        _ reader: inout ByteReader, _ frame: UnreadFrames.Label, _ session: RouterSession,
        _ allowance: inout Allowance
    ) throws(DatabaseError) {
        guard !session.isBacklogged else { return }
        if frame.isLed {
            return try costs.measure(session, bytes: reader.remaining) { () throws(DatabaseError) in
                try readOperations(&reader, frame.received, session, &allowance)
            }
        }
        let asker = Waiter(
            slot: session.slot, generation: session.generation, token: 0, received: frame.received)
        while !reader.isAtEnd, allowance.takeRequest(at: now) {
            ask(try QuorumRequest(from: &reader), for: .router(asker))
        }
    }

    private func readOperations(
        _ reader: inout ByteReader, _ received: UInt32, _ session: RouterSession,
        _ allowance: inout Allowance
    ) throws(DatabaseError) {
        var now = now
        let waited = Nanoseconds.microseconds(UInt64(now.microseconds &- received))
        var count: UInt64 = 0
        defer { metrics.loopWait.observe(waited, count: count) }
        while !reader.isAtEnd, allowance.takeRequest(at: now) {
            let token = try reader.readUInt32()
            let operation = try ClientOperation(from: &reader)
            guard !operation.flags.contains(.previousImported) else {
                throw DatabaseError(
                    .malformed, "protocol error: a router may not send records of a shard migration"
                )
            }
            guard !operation.code.isEffect else {
                throw DatabaseError(
                    .malformed, "protocol error: a router may not send the effects of a program")
            }
            count += 1
            let waiter = Waiter(
                slot: session.slot, generation: session.generation, token: UInt64(token),
                received: received, kind: RequestKind(operation.code), acks: operation.acks)
            observer?.didAccept(waiter)
            carryOut(operation, waiter, session)
            // These look into nothing yet, and are not worth a look at the clock.
            if operation.code == .put || operation.code == .delete { continue }
            if session.isBacklogged { return }
            now = self.now
        }
    }

    private func readLater() {
        guard !readsLater else { return }
        readsLater = true
        loop.schedule(after: .milliseconds(1)) { [unowned self] in
            readsLater = false
            readOn()
        }
    }

    /// Takes a session out of the rounds for a moment, or they would spin on it.
    private func suspend(_ session: RouterSession) {
        loop.schedule(after: .milliseconds(2)) { [unowned self] in unreadSessions.append(session) }
    }

    /// Reads frames that wait. Has a share of its own: else other work of each turn could use it up before.
    func readOn() {
        let end = now + Self.engineShare
        repeat { readRound(until: end) } while !unreadSessions.isEmpty && now <= end
        if !unreadSessions.isEmpty { readLater() }
    }

    /// Sessions that were served go behind the others, so that each has its turn.
    private func readRound(until end: Instant) {
        let chosen = unreadSessions.prefix(readAheadMin)
        unreadSessions.removeFirst(chosen.count)
        var open: [RouterSession] = []
        for session in chosen where sessions.isOpen(session) {
            if session.isBacklogged { suspend(session) } else { open.append(session) }
        }
        if lanePace.isWanted(unread: open.reduce(0) { $0 + $1.unread.byteCount }, at: now) {
            open = answerInLanes(open, until: end)
        }
        guard !open.isEmpty else { return }
        let counts =
            wantsReadAhead
            ? costs.measureReadAhead(for: open, { readAhead(for: open) })
            : open.map { $0.leftByLane ?? .max }
        // To gather long keys may have taken the whole share, and would again in the next turn.
        let until = max(end, now + .milliseconds(2))
        var unserved: [RouterSession] = []
        for (session, count) in zip(open, counts) where sessions.isOpen(session) {
            var allowance = Allowance(end: until, requests: count)
            do throws(DatabaseError) {
                try session.unread.read { (reader, frame) throws(DatabaseError) in
                    try read(&reader, frame, session, &allowance)
                }
            } catch {
                if session.connection.isOpen { session.connection.refuse(error) }
                continue
            }
            session.didRead(count - allowance.requests)
            if allowance.requests == count {
                unserved.append(session)
            } else if !session.unread.isEmpty {
                unreadSessions.append(session)
            }
        }
        unreadSessions.insert(contentsOf: unserved, at: 0)
    }
}
