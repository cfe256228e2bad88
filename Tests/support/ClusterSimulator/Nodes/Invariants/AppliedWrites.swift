// A numbered write takes effect once, in the term that its router named, and with a current epoch.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

@testable import SimulationKit

struct AppliedWrites {
    private struct Logged: Equatable {
        var group: GroupID
        var position: LogPosition
        var shard: ShardID
        var epoch: Epoch
    }

    /// By number without the term: a write may be sent again to the next leader.
    private var applied: [RequestNumber: Logged] = [:]
    /// The first steps of large commits, which take effect in a later batch and maybe a later term.
    private var begunCommits: [RequestNumber: Logged] = [:]
    private var highestEpochs: [ShardID: Epoch] = [:]

    /// Call before `take` with each batch that may begin a large commit.
    mutating func noteCommits(in entries: ArraySlice<LogEntry>, of group: GroupID) {
        Self.forEachStep(in: entries) { step, position in
            guard case .commit(let step) = step, case .begin(let number?) = step.action else {
                return
            }
            begunCommits[number] = Logged(
                group: group, position: position, shard: step.shard, epoch: step.epoch)
        }
    }

    /// `settled`: the writes of `entries` that took effect, or whose condition did not hold.
    mutating func take(
        _ settled: [RequestNumber], in entries: ArraySlice<LogEntry>, of group: GroupID
    ) throws(Violation) {
        guard !settled.isEmpty else { return }
        guard Set(settled).count == settled.count else {
            throw Violation(description: "a write took effect twice in one batch")
        }
        let attempts = Self.lastAttempts(in: entries, of: group)
        for var number in settled {
            guard let write = attempts[number] ?? begunCommits[number],
                write.position.term.rawValue == number.leaderTerm
            else {
                throw Violation(description: "\(number) took effect in another term")
            }
            number.leaderTerm = 0
            if let earlier = applied.updateValue(write, forKey: number) {
                if earlier == write { continue }
                throw Violation(description: "\(number) took effect twice: \(earlier) and \(write)")
            }
            // The end of a move raises the epoch, and still admits the previous one.
            let highest = max(highestEpochs[write.shard] ?? write.epoch, write.epoch)
            guard write.epoch.next() >= highest else {
                throw Violation(
                    description:
                        "shard \(write.shard) was written at epoch \(write.epoch) after \(highest)")
            }
            highestEpochs[write.shard] = highest
        }
    }

    private static func lastAttempts(in entries: ArraySlice<LogEntry>, of group: GroupID)
        -> [RequestNumber: Logged]
    {
        var attempts: [RequestNumber: Logged] = [:]
        forEachStep(in: entries) { step, position in
            guard case .write(let write) = step, let number = write.number else { return }
            attempts[number] = Logged(
                group: group, position: position, shard: write.shard, epoch: write.epoch)
        }
        return attempts
    }

    private static func forEachStep(
        in entries: ArraySlice<LogEntry>, _ body: (LoggedStep, LogPosition) -> Void
    ) {
        for entry in entries where entry.kind == .command {
            // The replica has just decoded it.
            try! entry.payload.withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                for _ in 0..<batch.count {
                    body(try batch.next(), LogPosition(index: entry.index, term: entry.term))
                }
            }
        }
    }
}
