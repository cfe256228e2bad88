// Operations of one client on one key that came faster than they can be carried out one by one.

import KVBase
import QuorumCore

/// One of several that are carried out at once: reads behind a read, or reads and writes behind a write, of which the last one
/// is stored. Nothing can come between them then, and each is told what it would have found.
struct JoinedOperation {
    let serial: UInt64
    let goal: QuorumOperation.Goal

    /// The one that is carried out for all, and how many writes it stands for. Precondition: each joins the first.
    static func whole(
        of joined: [JoinedOperation]
    ) -> (goal: QuorumOperation.Goal, count: UInt32) {
        let writes = joined.filter { $0.goal != .read }
        return (writes.last?.goal ?? .read, UInt32(max(1, writes.count)))
    }

    /// What each of them comes to, given what the one did.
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
    /// Puts never do: each is the only one that may replace what its context covers.
    func joins(_ next: Self) -> Bool {
        switch (self, next) {
        case (.read, .read), (.write, .read), (.write, .write): true
        default: false
        }
    }
}
