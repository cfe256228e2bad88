import KVBase
import QuorumCore

/// A member of a run of one client's consecutive operations on one key of a quorum table, which are coalesced into a
/// single operation. A run is a read followed by reads, or a write followed by reads and writes, of which only the last
/// write is stored. No other client can come between the members, and each gets the result that it would have had
/// alone.
struct JoinedOperation {
    let serial: UInt64
    let goal: QuorumOperation.Goal

    /// Returns the single operation that runs in place of all of `joined`: their last write, or else a read. `count` is
    /// the number of writes that it stands for, and at least 1. Precondition: the first operation's goal `joins` each
    /// of the others.
    static func whole(
        of joined: [JoinedOperation]
    ) -> (goal: QuorumOperation.Goal, count: UInt32) {
        let writes = joined.filter { $0.goal != .read }
        return (writes.last?.goal ?? .read, UInt32(max(1, writes.count)))
    }

    /// Derives the result of each of the coalesced operations `joined` from the `result` of the single operation that
    /// ran in their place.
    static func results(
        of joined: [JoinedOperation], from result: QuorumEffects.Result
    ) -> [(serial: UInt64, result: QuorumEffects.Result)] {
        guard case .written(let last, var hadValue) = result else {
            return joined.map { one in
                guard one.goal == .read, case .failed(let error) = result,
                    error.code == .unknownOutcome
                else { return (one.serial, result) }
                return (one.serial, .failed(QuorumWork.isUnavailable))
            }
        }
        var sequencer = last
        sequencer.counter -= whole(of: joined).count - 1
        var record: QuorumRecord?
        return joined.map { one in
            guard case .write(let value) = one.goal else { return (one.serial, .found(record)) }
            defer {
                hadValue = value != nil
                sequencer.counter += 1
            }
            record = value.map { QuorumRecord(sequencer, value: $0) }
            return (one.serial, .written(sequencer, hadValue: hadValue))
        }
    }
}

extension QuorumOperation.Goal {
    /// Returns whether the operation `next` can be coalesced into an operation with this goal. A `put` is never
    /// coalesced, since it must replace exactly the values that its context covers.
    func joins(_ next: Self) -> Bool {
        switch (self, next) {
        case (.read, .read), (.write, .read), (.write, .write): true
        default: false
        }
    }
}
