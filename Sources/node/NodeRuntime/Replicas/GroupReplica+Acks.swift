// Writes that are answered before a majority has them, or not until every voter has.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import WireProtocol

extension GroupReplica {
    // MARK: The leader alone

    /// The own log has become longer. A leader that may not serve reads may have a successor that lacks it. Reads that
    /// wait for a majority may stand before these writes: as in `takeAlone`, they are to be answered first.
    func answerAlone() {
        let now = context.now
        guard !isFailed, core.canServeReads(at: now), !node.responder.unconfirmed.hasRead(of: group)
        else {
            return
        }
        let answers = requests.takeAlone(
            through: core.stored, committed: core.commit,
            lagMax: node.context.limits.tuning.leaseDuration, at: now
        )
        for (waiter, sequencer) in answers {
            node.responder.answer(waiter, flags: .byLeader, sequencer: sequencer)
        }
    }

    // MARK: Every voter

    /// A write would wait in vain, and the client need not find that out at its deadline.
    func checkVoters() throws(DatabaseError) {
        guard let straggler = core.straggler(at: context.now) else { return }
        answersForAll.noteRefusal()
        let home = nodeOf(straggler).flatMap { context.cluster.map.nodes[$0]?.name } ?? "a replica"
        throw DatabaseError(
            .overloaded,
            "\(home) does not answer or is behind, so not every replica would have the write; "
                + "nothing was applied")
    }

    /// The write is applied. A replica that does not lead any more cannot tell who else has it.
    func keepForAll(_ outcome: EngineChanges.Outcome) {
        let answer = PendingFullAcks.Answer(
            waiter: outcome.waiter, found: outcome.found, sequencer: outcome.sequencer,
            payload: outcome.answer)
        guard isLeader else { return send(answer, []) }
        answersForAll.hold(answer, until: store.state.applied.index, at: context.now)
        core.awaitAllVoters(through: store.state.applied.index)
    }

    func answerForAll() {
        let stored = isLeader ? core.storedByAll : core.lastStoredByAll
        for answer in answersForAll.release(through: stored) { send(answer, .byAll) }
        guard !isLeader else { return }
        for answer in answersForAll.takeAll() { send(answer, []) }
    }

    func answerOverdue() {
        for answer in answersForAll.takeOverdue(at: context.now) { send(answer, []) }
        if answersForAll.isBlocked, core.straggler(at: context.now) == nil {
            answersForAll.noteAllVotersPresent()
        }
    }

    /// Without `.byAll` the router says that the outcome is not what was asked for.
    func send(_ answer: PendingFullAcks.Answer, _ flags: ResponseFlags) {
        answer.payload.withUnsafeBytes {
            node.responder.answer(
                answer.waiter, flags: answer.found ? flags.union(.found) : flags,
                sequencer: answer.sequencer, payload: $0)
        }
    }
}
