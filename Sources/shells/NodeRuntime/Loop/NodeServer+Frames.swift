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
    /// ones, as if it were still on its way: so the order of a connection stays.
    func receiveRequests(
        _ reader: inout ByteReader, isLed: Bool, _ session: RouterSession
    ) throws(DatabaseError) {
        if isLed { metrics.requestFrames.increment() }
        let frame = (isLed, times.arrival(at: now, busyNanoseconds: loop.busyNanoseconds))
        let isFirst = session.unread.isEmpty
        if isFirst { try read(&reader, frame, session) }
        guard !reader.isAtEnd else { return }
        try session.unread.append(try reader.readRaw(reader.remaining), frame)
        if isFirst { readLater(session) }
    }

    private func read(
        _ reader: inout ByteReader, _ frame: UnreadFrames.Label, _ session: RouterSession
    ) throws(DatabaseError) {
        let end = requestsEnd ?? now + Self.engineShare
        requestsEnd = end
        if frame.isLed { return try readOperations(&reader, frame.received, session, until: end) }
        let asker = Waiter(
            slot: session.slot, generation: session.generation, token: 0, received: frame.received)
        while !reader.isAtEnd, now <= end {
            ask(try QuorumRequest(from: &reader), for: .router(asker))
        }
    }

    private func readOperations(
        _ reader: inout ByteReader, _ received: UInt32, _ session: RouterSession, until end: Instant
    ) throws(DatabaseError) {
        var now = now
        let waited = Nanoseconds.microseconds(UInt64(now.microseconds &- received))
        var count: UInt64 = 0
        defer { metrics.loopWait.observe(waited, count: count) }
        while !reader.isAtEnd, now <= end {
            let token = try reader.readUInt32()
            let operation = try Operation(from: &reader)
            guard !operation.flags.contains(.previousImported) else {
                throw DatabaseError(.malformed, "a router cannot know what was imported")
            }
            count += 1
            let waiter = Waiter(
                slot: session.slot, generation: session.generation, token: UInt64(token),
                received: received, kind: RequestKind(operation.code), acks: operation.acks)
            carryOut(operation, waiter, session)
            // These look into nothing yet, and are not worth a look at the clock.
            if operation.code != .put, operation.code != .delete { now = self.now }
        }
    }

    /// Behind those that wait already, so that each has its turn.
    private func readLater(_ session: RouterSession) {
        if unreadSessions.isEmpty {
            loop.schedule(after: .milliseconds(1)) { [unowned self] in readOn() }
        }
        unreadSessions.append(session)
    }

    /// Has a share of its own: else other work of each turn could use it up before.
    private func readOn() {
        requestsEnd = nil
        var waiting: [RouterSession] = []
        swap(&waiting, &unreadSessions)
        var served: [RouterSession] = []
        for session in waiting where sessions.isOpen(session) {
            let before = session.unread.byteCount
            do throws(DatabaseError) {
                try session.unread.read { (reader, frame) throws(DatabaseError) in
                    try read(&reader, frame, session)
                }
            } catch {
                session.connection.close(error)
                continue
            }
            guard !session.unread.isEmpty else { continue }
            if session.unread.byteCount == before {
                readLater(session)
            } else {
                served.append(session)
            }
        }
        for session in served { readLater(session) }
    }
}
