// Frames of requests, read as far as a turn has time for.

import EventLoop
import KVBase
import Metrics
import NodeCore
import RPC
import ShardCore

extension NodeServer {
    /// How long requests, and the entries of one group, may go on looking into engines in a turn. A look takes
    /// microseconds, but a millisecond on a cold disk or beside long keys, and one command brings tens of thousands: the
    /// groups would lose their leader.
    static let engineShare = Nanoseconds.milliseconds(20)
    /// Twice what a router leaves unanswered at one node.
    private static let unreadBytesMax = 128 << 20

    /// Writes wait for the end of the turn; reads are answered now. What the turn has no time for is read in the next
    /// ones, as if it were still on its way: so the order of a connection stays.
    func receiveRequests(
        _ reader: inout ByteReader, _ session: RouterSession
    ) throws(DatabaseError) {
        metrics.requestFrames.increment()
        let received = times.arrival(at: now, busyNanoseconds: loop.busyNanoseconds)
        if session.unread.isEmpty { try read(&reader, received, session) }
        guard !reader.isAtEnd else { return }
        guard session.unreadBytes + reader.remaining <= Self.unreadBytesMax else {
            throw DatabaseError(.overloaded, "too many requests wait to be read")
        }
        if session.unread.isEmpty { readLater(session) }
        session.unreadBytes += reader.remaining
        session.unread.append((Bytes(try reader.readRaw(reader.remaining))[...], received))
    }

    private func read(
        _ reader: inout ByteReader, _ received: UInt32, _ session: RouterSession
    ) throws(DatabaseError) {
        var now = now
        let end = requestsEnd ?? now + Self.engineShare
        requestsEnd = end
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

    private func readOn() {
        var waiting: [RouterSession] = []
        swap(&waiting, &unreadSessions)
        var served: [RouterSession] = []
        for session in waiting where sessions.isOpen(session) {
            let before = session.unreadBytes
            do throws(DatabaseError) {
                try readOn(session)
            } catch {
                session.connection.close(error)
                continue
            }
            guard !session.unread.isEmpty else { continue }
            if session.unreadBytes == before { readLater(session) } else { served.append(session) }
        }
        for session in served { readLater(session) }
    }

    private func readOn(_ session: RouterSession) throws(DatabaseError) {
        var done = 0
        defer { session.unread.removeFirst(done) }
        while done < session.unread.count {
            let (frame, received) = session.unread[done]
            let left = try frame.withUnsafeBytes { bytes in
                Result { () throws(DatabaseError) -> Int in
                    var reader = ByteReader(bytes)
                    try read(&reader, received, session)
                    return reader.remaining
                }
            }.get()
            session.unreadBytes -= frame.count - left
            session.unread[done].operations = frame.suffix(left)
            guard left == 0 else { return }
            done += 1
        }
    }
}
