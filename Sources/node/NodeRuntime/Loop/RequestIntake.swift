// Frames of requests, read as far as a turn has time for.

import EventLoop
import KVBase
import Metrics
import NodeCore
import QuorumCore
import RPC
import ShardCore
import Threads

/// Reads the requests of routers and hands them to replicas. It divides each turn among the connections, and keeps
/// the order within each.
final class RequestIntake {
    let context: NodeContext
    let replicas: GroupReplicas
    let sessions: RouterSessions
    let responder: Responder
    let costs: RequestCosts
    private let quorum: QuorumService
    let disks: [Disk]
    let vitals: any VitalsSource
    /// These threads look keys up ahead of the loop, and run lanes beside it.
    let readers: Helpers
    private let observer: (any NodeObserver)?
    @exclusivity(unchecked) var laneScheduler: LaneScheduler
    /// The sessions with frames that are not read to their end, in the order in which they are served.
    var unreadSessions: [RouterSession] = []
    /// A timer is set for `unreadSessions`. Otherwise they are read at the end of this turn.
    private var readsLater = false
    /// A timer is set to retry postponed operations.
    var isResuming = false

    init(
        _ context: NodeContext, replicas: GroupReplicas, sessions: RouterSessions,
        responder: Responder, costs: RequestCosts, quorum: QuorumService, disks: [Disk],
        vitals: any VitalsSource, readers: Helpers, observer: (any NodeObserver)?
    ) {
        (self.context, self.replicas, self.sessions) = (context, replicas, sessions)
        (self.responder, self.costs, self.quorum, self.disks) = (responder, costs, quorum, disks)
        (self.vitals, self.readers, self.observer) = (vitals, readers, observer)
        laneScheduler = LaneScheduler(
            threadsMax: min(context.settings.readThreads, readers.processors),
            turnBytesMin: context.limits.laneTurnBytesMin)
    }

    var now: Instant { context.now }

    /// Call first at the end of a turn, so that what it reads is proposed in the same turn.
    func readDeferredFrames() {
        if !unreadSessions.isEmpty, !readsLater { readOn() }
    }

    /// Writes wait for the end of the turn; reads are answered now. What the turn has no time for is read in the next
    /// ones, as if it were still on its way: so the order of a connection stays. While engines read ahead, or
    /// lanes are wanted, all wait for the end of the turn, so that many frames are dealt with together.
    func receiveRequests(
        _ reader: inout ByteReader, isRaftGroup: Bool, _ session: RouterSession
    ) throws(DatabaseError) {
        if isRaftGroup {
            context.metrics.requestFrames.increment()
            session.didReceiveFrame()
            laneScheduler.didReceive(bytes: reader.remaining)
        }
        let now = now
        let frame = (
            isRaftGroup,
            context.times.arrival(at: now, busyNanoseconds: context.loop.busyNanoseconds)
        )
        let isFirst = session.unread.isEmpty
        // Not behind the timer of another session's backlog.
        let isForLanes =
            isRaftGroup && !readsLater && laneScheduler.isWanted(unread: reader.remaining, at: now)
        if isFirst, !wantsReadAhead, !isForLanes {
            var allowance = Allowance(end: context.shares.requests.end(from: now), requests: .max)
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
        let requester = Waiter(
            slot: session.slot, generation: session.generation, token: 0, received: frame.received)
        while !reader.isAtEnd, allowance.takeRequest(at: now) {
            quorum.receive(try QuorumRequest(from: &reader), for: .router(requester))
        }
    }

    private func readOperations(
        _ reader: inout ByteReader, _ received: UInt32, _ session: RouterSession,
        _ allowance: inout Allowance
    ) throws(DatabaseError) {
        var now = now
        let waited = Nanoseconds.microseconds(UInt64(now.microseconds &- received))
        var count: UInt64 = 0
        defer { context.metrics.loopWait.observe(waited, count: count) }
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
        context.loop.schedule(after: .milliseconds(1)) { [unowned self] in
            readsLater = false
            readOn()
        }
    }

    /// Takes a session out of the rounds for a moment, or they would spin on it.
    private func suspend(_ session: RouterSession) {
        context.loop.schedule(after: .milliseconds(2)) { [unowned self] in
            unreadSessions.append(session)
        }
    }

    /// Reads the frames that wait. It has its own time share, which other work of the turn cannot use up.
    private func readOn() {
        let end = now + TurnShares.engineShare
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
        if laneScheduler.isWanted(unread: open.reduce(0) { $0 + $1.unread.byteCount }, at: now) {
            open = respondInLanes(open, until: end)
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
