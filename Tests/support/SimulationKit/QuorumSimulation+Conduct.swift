// What must be true of all copies whenever somebody goes on as if it were. A step that is taken too early harms clients
// only when several faults meet; that it is too early shows at once.

import KVBase
import QuorumCore

extension QuorumMember.State {
    /// Holds that write, or what replaced it.
    fileprivate func has(_ write: Sequencer, of key: Bytes) -> Bool {
        guard write > core.agreed else { return true }
        guard let record = records[key] else { return false }
        return record.marks.contains {
            $0 >= write && (record.conflicts == .last || $0.node == write.node)
        }
    }
}

extension QuorumSimulation {
    /// Canaries are there to show that the oracle can fail.
    private func breach(_ description: String) throws(Violation) {
        if canary == nil { throw Violation(description: description) }
    }

    private func state(_ replica: ReplicaID) -> QuorumMember.State {
        members[position(replica)].state
    }

    /// A coordinator tells its client. `placement`: as it knows it.
    func check(
        _ outcome: QuorumOperation.Outcome, of running: RunningOperation,
        in placement: QuorumPlacement
    ) throws(Violation) {
        let policy = options.policy
        let heard = Set(running.heard.filter { $0.epoch == placement.epoch }.map(\.replica)).count
        switch outcome {
        case .read where heard < policy.reads, .written where heard < policy.writes:
            try breach("\(outcome) rests on \(heard) answers of epoch \(placement.epoch)")
        case .written(let sequencer) where !policy.isSloppy:
            let key = Self.keys[running.key]
            for set in placement.sets
            where set.count(where: { members[position($0)].disk.has(sequencer, of: key) })
                < policy.writes
            {
                try breach("\(sequencer) is acknowledged, and too few of \(set) have it")
            }
        default: break
        }
    }

    /// A member is about to take a step of a round.
    func check(_ step: RangeRound.Step, _ message: QuorumMessage) throws(Violation) {
        guard case .agree(let floor) = step, message.epoch == placement.epoch, placement.isSettled
        else { return }
        for owner in placement.owners {
            for key in Self.keys {
                guard let write = state(owner).records[key]?.newest, write <= floor,
                    !state(message.to).has(write, of: key)
                else { continue }
                try breach("\(message.to) counts as like \(owner), and lacks its \(write)")
            }
        }
    }

    /// A substitute has let go of a record.
    func check(forgotten record: QuorumRecord, of key: Bytes, epoch: Epoch) throws(Violation) {
        guard epoch == placement.epoch, placement.isSettled else { return }
        for owner in placement.owners where !state(owner).has(record.newest, of: key) {
            try breach("the hint \(record.newest) is gone, and \(owner) lacks it")
        }
    }

    /// The controller is about to go from its placement to the next one.
    func check(_ next: QuorumPlacement) throws(Violation) {
        if let joiningOwner = placement.joiningOwner, next.readers.contains(joiningOwner),
            state(joiningOwner).core.agreed < agreedBeforeFilling
        {
            try breach("\(joiningOwner) is read from, and does not know which deletes are gone")
        }
        guard !placement.isSettled, placement.joiningOwner == nil else { return }
        let behind = placement.sets[0].count { state($0).core.epoch < placement.epoch }
        if behind >= options.policy.reads {
            try breach("former owners are left while \(behind) serve as before")
        }
    }
}
