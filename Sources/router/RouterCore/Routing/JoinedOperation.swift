import KVBase
import QuorumCore

/// One of a client's consecutive operations on one key of a quorum table that are coalesced into one: reads after a
/// read, or reads and writes after a write, of which only the last write is stored. No other client can come between
/// them, and each gets the result that it would have had alone.
struct JoinedOperation {
    let serial: UInt64
    let goal: QuorumOperation.Goal

    /// Returns the operation that runs for all, and the number of writes that it replaces. Precondition: each `joins`
    /// the first.
    static func whole(
        of joined: [JoinedOperation]
    ) -> (goal: QuorumOperation.Goal, count: UInt32) {
        let writes = joined.filter { $0.goal != .read }
        return (writes.last?.goal ?? .read, UInt32(max(1, writes.count)))
    }

    /// Derives the result of each operation from that of the combined one.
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
    /// Whether `next` can be coalesced with this goal. A put cannot, since it must replace exactly what its context covers.
    func joins(_ next: Self) -> Bool {
        switch (self, next) {
        case (.read, .read), (.write, .read), (.write, .write): true
        default: false
        }
    }
}
