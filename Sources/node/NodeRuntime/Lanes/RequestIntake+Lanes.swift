// A round of lanes: the loop and its helpers answer the plain reads of many connections side by side.

import KVBase
import Metrics
import NodeCore
import ShardCore
import Threads

extension RequestIntake {
    /// Returns the sessions of which the loop has to read in this round. Others that have more go behind those that wait.
    func respondInLanes(_ sessions: [RouterSession], until end: Instant) -> [RouterSession] {
        // What a lane has left is read before it looks again.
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

    /// Nil for those that there was no time for.
    ///
    /// Meanwhile nothing of the node changes, so any thread may read it. One look at a lease does for all reads: they
    /// came before it, and the engines stay as they are.
    private func runLanes(of sessions: [RouterSession], from began: Instant, until end: Instant)
        -> [ReadLane.Outcome?]
    {
        let clock = context.versionTime
        let helpers = laneScheduler.helpers(for: sessions.map(\.unread.byteCount), at: began)
        var outcomes = [ReadLane.Outcome?](repeating: nil, count: sessions.count)
        let waited = outcomes.withUnsafeMutableBufferPointer { buffer in
            readers.share(parts: sessions.count, with: helpers) { [buffer] index in
                guard index == 0 || now <= end else { return }
                buffer[index] = runLane(of: sessions[index], at: began, clock: clock)
            }
        }
        let ended = now
        laneScheduler.didShare(worked: ended - began - waited, waited: waited, at: ended)
        return outcomes
    }

    /// Runs one session's lane. Any thread may call this.
    private func runLane(of session: RouterSession, at now: Instant, clock: UInt64)
        -> ReadLane.Outcome
    {
        let (postponed, unconfirmed) = (session.postponed, responder.unconfirmed)
        let timing = costs.scale(forBytes: session.unread.byteCount).map {
            ReadLane.Timing(
                waiter: Waiter(slot: session.slot, generation: session.generation, token: 0),
                scale: $0)
        }
        let start = timing == nil ? Nanoseconds.zero : vitals.threadClock()
        var outcome = session.lane.serve(
            &session.unread, clock: clock,
            isPostponed: { postponed.precede($0) }, unconfirmed: unconfirmed, timing: timing,
            replica: { group in
                replicas[group].map {
                    ReadLane.Group(
                        admission: $0.readAdmission(at: now), store: $0.store,
                        requests: $0.writes.requests
                    )
                }
            })
        outcome.timing?.cpuTime = vitals.threadClock() - start
        return outcome
    }

    private func finish(_ outcome: ReadLane.Outcome, of session: RouterSession, began: Instant) {
        if outcome.yield.answered > 0 { costs.charge(outcome.timing, in: session) }
        session.didRunLane(leaving: outcome.yield.left)
        for (received, count) in outcome.frames {
            let waiter = Waiter(
                slot: session.slot, generation: session.generation, token: 0, received: received)
            context.metrics.loopWait.observe(waiter.age(at: began), count: UInt64(count))
            context.times.record(waiter, .ok, count: count)
        }
        for (group, reads) in outcome.tallies { replicas[group]?.writes.counter.count(reads) }
        context.metrics.gets.increment(by: UInt64(outcome.yield.answered))
        context.metrics.laneReads.increment(by: UInt64(outcome.yield.answered))
        laneScheduler.didSift(outcome.yield, at: began)
    }
}
