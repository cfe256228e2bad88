import EventLoop
import KVBase
import Metrics
import NodeCore
import QuorumCore
import RPC
import ShardCore
import StorageAPI
import Threads

/// Reads the requests of routers and hands them to replicas. It divides each turn among the connections, and keeps
/// the order within each.
final class RequestIntake {
    private let context: NodeContext
    let replicas: GroupReplicas
    let sessions: RouterSessions
    let responder: Responder
    let costs: RequestCosts
    private let quorum: QuorumService
    let disks: [Disk]
    let vitals: any VitalsSource
    /// The helper threads that prefetch keys for the event loop, and run `ReadLane`s in parallel with it.
    private let readers: Helpers
    private let observer: (any NodeObserver)?
    @exclusivity(unchecked) var laneScheduler: LaneScheduler
    /// The sessions with frames that are not read to their end, in the order in which they are served.
    private var unreadSessions: [RouterSession] = []
    /// Whether a timer is set to read `unreadSessions`. Otherwise they are read at the end of this turn.
    private var readsLater = false
    /// Whether a timer is set to retry postponed operations.
    private var isResuming = false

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

    private var now: Instant { context.now }

    /// Processes the request frames that were left for the end of the turn. Call it before the other end-of-turn work,
    /// so that their writes are proposed in the same turn.
    func readDeferredFrames() {
        if !unreadSessions.isEmpty, !readsLater { readOn() }
    }

    /// Handles a frame of requests: reads are answered now, and writes are proposed at the end of the turn. What the
    /// turn has no time for is read in later turns, in order. While read-ahead or read lanes are in use, the whole
    /// frame waits for the end of the turn, so that many frames are handled together.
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
        // Do not use lanes if the frame would then wait for the timer of another session's backlog.
        let isForLanes =
            isRaftGroup && !readsLater && laneScheduler.isWanted(unread: reader.remaining, at: now)
        if isFirst, !wantsReadAhead, !isForLanes {
            var allowance = Allowance(end: context.shares.requests.end(from: now), requests: .max)
            try read(&reader, frame, session, &allowance)
            if !reader.isAtEnd { readLater() }
        }
        guard !reader.isAtEnd else { return }
        session.unread.append(try reader.readRaw(reader.remaining), frame)
        session.limitUnread(within: context.memory)
        if isFirst { unreadSessions.append(session) }
    }

    /// Limits the reading of a session's frames by a deadline and a number of requests.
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
        if frame.isRaftGroup {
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
                received: received, kind: RequestKind(operation.code), acks: operation.acks,
                user: operation.user)
            observer?.didAccept(waiter)
            carryOut(operation, waiter, session)
            // Puts and deletes read nothing from the engine yet, so they are not worth reading the clock.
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

    /// Stops reading from a backlogged session for 2 ms, so that the loop does not spin on it.
    private func suspend(_ session: RouterSession) {
        context.loop.schedule(after: .milliseconds(2)) { [unowned self] in
            unreadSessions.append(session)
        }
    }

    /// Processes the sessions' unread frames for up to `TurnShares.engineShare`, and sets a timer for the rest. Other
    /// work of the turn does not count against this time.
    private func readOn() {
        let end = now + TurnShares.engineShare
        repeat { readRound(until: end) } while !unreadSessions.isEmpty && now <= end
        if !unreadSessions.isEmpty { readLater() }
    }

    /// Reads one round of requests from the first waiting sessions, and moves those that were served to the back.
    private func readRound(until end: Instant) {
        let chosen = unreadSessions.prefix(readAheadMin)
        unreadSessions.removeFirst(chosen.count)
        defer { for session in chosen { session.limitUnread(within: context.memory) } }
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
        // Gathering long keys for read-ahead may have taken the whole time share, and would again in the next turn.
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

    // Operations on their way to a replica, and those that wait until their response fits.

    /// Passes an operation to the replica of its group. Postpones it instead if it must follow a postponed operation of
    /// the session, or if the replica cannot accept it yet.
    func carryOut(_ operation: ClientOperation, _ waiter: Waiter, _ session: RouterSession) {
        guard session.postponed.precede(operation) || !admit(operation, waiter) else { return }
        session.postponed.append(operation, waiter)
        session.limitPostponed(within: context.memory)
        resumeSoon()
    }

    /// Executes an encoded operation: either a router's that has waited, or a controller's. Does nothing if the router
    /// has disconnected.
    func carryOut(_ operation: Bytes, _ waiter: Waiter) {
        let session = sessions[waiter]
        guard session != nil || waiter.slot == Waiter.commandSlot else { return }
        do throws(DatabaseError) {
            try operation.withOperation { (operation) throws(DatabaseError) in
                if let session { return carryOut(operation, waiter, session) }
                guard admit(operation, waiter) else {
                    throw DatabaseError(.overloaded, "too many requests are in flight; try again")
                }
            }
        } catch {
            responder.reply(waiter, error: error)
        }
    }

    /// Executes operations on one key that have waited for a record from the shard's former owner, ahead of the
    /// postponed operations on that key. `admit` executes the operation at an index. If it returns false, that
    /// operation and the later ones of the same router are postponed.
    func carryOutFirst(_ operations: [(Bytes, Waiter)], by admit: (Int) -> Bool) {
        var busy: Set<Int32> = []
        var left: [(Bytes, Waiter)] = []
        for (index, (operation, waiter)) in operations.enumerated() {
            if sessions[waiter] == nil {
                carryOut(operation, waiter)
            } else if busy.contains(waiter.slot) || !admit(index) {
                busy.insert(waiter.slot)
                left.append((operation, waiter))
            }
        }
        for (operation, waiter) in left.reversed() {
            sessions[waiter]?.postponed.prepend(operation, waiter)
            resumeSoon()
        }
    }

    private func resumeSoon() {
        guard !isResuming else { return }
        isResuming = true
        context.loop.schedule(after: .milliseconds(1)) { [unowned self] in
            isResuming = false
            let end = now + TurnShares.engineShare
            let waiting = sessions.all.filter { !$0.postponed.isEmpty }
            // In any order, since the first may take all the time.
            for session in waiting.shuffled(using: &context.random) {
                defer { session.limitPostponed(within: context.memory) }
                // Each measurement adds to the output, which a congested session would accumulate.
                guard !session.isCongested else {
                    resumeSoon()
                    continue
                }
                costs.measure(session, bytes: 0) { resume(session, until: end) }
            }
        }
    }

    private func resume(_ session: RouterSession, until end: Instant) {
        while let (bytes, waiter) = session.postponed.first {
            guard now <= end, !session.isCongested else { return resumeSoon() }
            guard admit(bytes, waiter) else { return resumeSoon() }
            session.postponed.removeFirst()
        }
    }

    /// Admits an operation that has waited and is now first in line. Returns false if it must wait again.
    func admit(_ operation: Bytes, _ waiter: Waiter) -> Bool {
        (try? operation.withOperation { admit($0, waiter) }) ?? true
    }

    /// Passes the operation to its replica, or refuses it. Returns false if it must be retried later.
    private func admit(_ operation: ClientOperation, _ waiter: Waiter) -> Bool {
        guard let replica = replicas[operation.group], !replica.isFailed else {
            responder.reply(
                waiter,
                error: DatabaseError(
                    .notLeader, "this node has no replica of group \(operation.group)"))
            return true
        }
        guard context.refusesRequests else { return replica.admit(operation, waiter) }
        replica.raft.respondNotLeader(waiter)
        return true
    }

    // Where many look-ups go to files, engines are told beforehand what the next requests and entries will read.

    /// The lower bound on the key budget of one round of read-ahead: a few keys for each thread, so that all threads
    /// finish at about the same time.
    private var readAheadMin: Int { max(64, 4 * context.settings.readThreads) }

    func readAheadCount(of engine: any StorageEngine) -> Int {
        max(readAheadMin, engine.readAheadCount)
    }

    /// Decoding this many request bytes counts as one key in the read-ahead budget, even if they name no keys.
    static let stepBytes = 4 << 10

    private var wantsReadAhead: Bool { disks.contains { $0.wantsReadAhead } }

    func readAhead(_ wanted: WantedKeys, in engine: any StorageEngine) {
        context.metrics.readsAhead.increment(by: UInt64(engine.readAhead(wanted)))
    }

    /// Prefetches the keys of the sessions' first unread requests, with an equal share of the budget for each session.
    /// Returns how many requests it covered in each session.
    func readAhead(for sessions: [RouterSession]) -> [Int] {
        var rounds = disks.flatMap(\.allEngines).filter(\.wantsReadAhead).map {
            Round(engine: $0)
        }
        let count = rounds.map { readAheadCount(of: $0.engine) }.min() ?? readAheadMin
        var budget = ReadAheadBudget(keys: count)
        let counts = sessions.map { session in
            session.unread.peek(atMost: count / sessions.count) {
                (reader, frame) throws(DatabaseError) in
                guard !budget.isSpent else { return false }
                let before = reader.remaining
                let index = try addKeysRead(&reader, isRaftGroup: frame.isRaftGroup, to: &rounds)
                let steps = (before - reader.remaining) / Self.stepBytes
                guard let index else { return budget.admit(keys: 0, bytes: 0, steps: steps) }
                return rounds[index].wanted.endPart {
                    budget.admit(keys: $0, bytes: $1, steps: steps)
                }
            }
        }
        for round in rounds { readAhead(round.wanted, in: round.engine) }
        return counts
    }

    private struct Round {
        let engine: any StorageEngine
        var wanted = WantedKeys()
    }

    /// Decodes the next request, and adds the keys that it will read to the element of `rounds` for its engine. Returns
    /// that element's index, or nil if the engine needs no read-ahead or the request would be refused.
    private func addKeysRead(
        _ reader: inout ByteReader, isRaftGroup: Bool, to rounds: inout [Round]
    ) throws(DatabaseError) -> Int? {
        func position(of replica: GroupReplica) -> Int? {
            replica.isFailed ? nil : rounds.firstIndex { $0.engine === replica.store.engine }
        }
        guard isRaftGroup else {
            let request = try QuorumRequest(from: &reader)
            guard let replica = replicas[owner: request.replica], let index = position(of: replica)
            else {
                return nil
            }
            replica.store.addKeysRead(taking: request, to: &rounds[index].wanted)
            return index
        }
        _ = try reader.readUInt32()
        let operation = try ClientOperation(from: &reader)
        guard let replica = replicas[operation.group],
            replica.isLeader || operation.flags.contains(.stale), let index = position(of: replica)
        else { return nil }
        replica.store.addKeysRead(taking: operation, to: &rounds[index].wanted)
        return index
    }

    /// Prefetches the keys that the unapplied entries of `replica` will read, from `index` on. Does the same for the
    /// `others` that share its engine, since with many groups each has few writes.
    func readAhead(from index: Int, of replica: GroupReplica, then others: ArraySlice<GroupReplica>)
    {
        let engine = replica.store.engine
        var wanted = WantedKeys()
        var budget = ReadAheadBudget(keys: readAheadCount(of: engine))
        replica.applier.gather(from: index, into: &wanted, &budget)
        for other in others.prefix(readAheadMin)
        where other.store.engine === engine && other.raft.backlog.isDue {
            other.applier.gather(from: 0, into: &wanted, &budget)
        }
        readAhead(wanted, in: engine)
    }

    // A round of lanes: the loop and its helpers answer the plain reads of many connections side by side.

    /// Serves the sessions' plain reads in parallel, and returns the sessions with requests that the loop must handle.
    private func respondInLanes(_ sessions: [RouterSession], until end: Instant) -> [RouterSession]
    {
        // The loop reads the requests that a lane has left before that lane runs again.
        var forLoop = sessions.filter { $0.leftByLane != nil }
        let fresh = sessions.filter { $0.leftByLane == nil }
        let began = now
        for (session, outcome) in zip(fresh, runLanes(of: fresh, from: began, until: end)) {
            if let outcome { finish(outcome, of: session, began: began) }
            if outcome?.yield.left != 0 {
                forLoop.append(session)
            } else if !session.unread.isEmpty {
                unreadSessions.append(session)
            }
        }
        return forLoop
    }

    /// Runs the sessions' read lanes in parallel, and returns their outcomes, with nil where time ran out.
    ///
    /// The node does not change meanwhile, so any thread may read it.
    private func runLanes(of sessions: [RouterSession], from began: Instant, until end: Instant)
        -> [ReadLane.Outcome?]
    {
        let clock = context.versionTime
        let helpers = laneScheduler.helpers(for: sessions.map(\.unread.byteCount), at: began)
        var outcomes = [ReadLane.Outcome?](repeating: nil, count: sessions.count)
        let waited = outcomes.withUnsafeMutableBufferPointer { buffer in
            readers.share(parts: sessions.count, with: helpers) { [buffer] index in
                guard index == 0 || now <= end else { return }
                buffer[index] = runLane(of: sessions[index], clock: clock)
            }
        }
        let ended = now
        laneScheduler.didShare(worked: ended - began - waited, waited: waited, at: ended)
        return outcomes
    }

    /// Answers the session's plain reads with its `ReadLane`, and measures the CPU time if sampled. Any thread may call
    /// this.
    private func runLane(of session: RouterSession, clock: UInt64)
        -> ReadLane.Outcome
    {
        let postponed = session.postponed
        let timing = costs.scale(forBytes: session.unread.byteCount).map {
            ReadLane.Timing(
                waiter: Waiter(slot: session.slot, generation: session.generation, token: 0),
                scale: $0)
        }
        let start = timing == nil ? Nanoseconds.zero : vitals.threadClock()
        var outcome = session.lane.serve(
            &session.unread, clock: clock,
            isPostponed: { postponed.precede($0) }, timing: timing,
            replica: { group in
                replicas[group].map {
                    ReadLane.Group(
                        admission: $0.readAdmission, store: $0.store,
                        requests: $0.writes.requests
                    )
                }
            })
        outcome.timing?.cpuTime = vitals.threadClock() - start
        return outcome
    }

    private func finish(_ outcome: ReadLane.Outcome, of session: RouterSession, began: Instant) {
        if outcome.yield.answered > 0 { costs.charge(outcome, in: session) }
        session.didRunLane(leaving: outcome.yield.left)
        for served in outcome.groups {
            guard let replica = replicas[served.group] else { continue }
            replica.writes.counter.count(served.tally)
            served.forEachFrame { received, count, responses in
                let waiter = Waiter(
                    slot: session.slot, generation: session.generation, token: 0, received: received
                )
                context.metrics.loopWait.observe(waiter.age(at: began), count: UInt64(count))
                responder.hold(responses, count: count, for: replica.raft.confirming(waiter))
            }
        }
        context.metrics.gets.increment(by: UInt64(outcome.yield.answered))
        context.metrics.laneReads.increment(by: UInt64(outcome.yield.answered))
        laneScheduler.didSift(outcome.yield, at: began)
    }
}
