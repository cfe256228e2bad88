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
    func respondAlone() {
        let now = context.now
        guard !isFailed, core.canServeReads(at: now), !node.responder.unconfirmed.hasRead(of: group)
        else {
            return
        }
        let responses = requests.takeAlone(
            through: core.stored, committed: core.commit,
            lagMax: node.context.limits.tuning.leaseDuration, at: now
        )
        for (waiter, sequencer) in responses {
            node.responder.reply(waiter, flags: .byLeader, sequencer: sequencer)
        }
    }

    // MARK: Every voter

    /// A write would wait in vain, and the client need not find that out at its deadline.
    func checkVoters() throws(DatabaseError) {
        guard let straggler = core.straggler(at: context.now) else { return }
        answersForAll.recordRefusal()
        let home = nodeOf(straggler).flatMap { context.cluster.map.nodes[$0]?.name } ?? "a replica"
        throw DatabaseError(
            .overloaded,
            "\(home) does not answer or is behind, so not every replica would have the write; "
                + "nothing was applied")
    }

    /// The write is applied. A replica that does not lead any more cannot tell who else has it.
    func keepForAll(_ outcome: EngineChanges.Outcome) {
        let response = PendingFullAcks.Outcome(
            waiter: outcome.waiter, found: outcome.found, sequencer: outcome.sequencer,
            payload: outcome.response)
        guard isLeader else { return send(response, []) }
        answersForAll.hold(response, until: store.state.applied.index, at: context.now)
        core.awaitAllVoters(through: store.state.applied.index)
    }

    func respondForAll() {
        let stored = isLeader ? core.storedByAll : core.lastStoredByAll
        for response in answersForAll.release(through: stored) { send(response, .byAll) }
        guard !isLeader else { return }
        for response in answersForAll.takeAll() { send(response, []) }
    }

    func respondOverdue() {
        for response in answersForAll.takeOverdue(at: context.now) { send(response, []) }
        if answersForAll.isBlocked, core.straggler(at: context.now) == nil {
            answersForAll.recordAllVotersPresent()
        }
    }

    /// Without `.byAll` the router says that the outcome is not what was asked for.
    func send(_ response: PendingFullAcks.Outcome, _ flags: ResponseFlags) {
        response.payload.withUnsafeBytes {
            node.responder.reply(
                response.waiter, flags: response.found ? flags.union(.found) : flags,
                sequencer: response.sequencer, payload: $0)
        }
    }
}
