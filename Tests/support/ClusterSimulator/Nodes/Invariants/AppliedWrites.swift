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
    private var highestEpochs: [ShardID: Epoch] = [:]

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
            guard let write = attempts[number], write.position.term.rawValue == number.leaderTerm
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
        for entry in entries where entry.kind == .command {
            // The replica has just decoded it.
            try! entry.payload.withRawBytes { (payload) throws(DatabaseError) in
                var batch = try CommandBatch(payload)
                for _ in 0..<batch.count {
                    guard case .write(let write) = try batch.next(), let number = write.number
                    else { continue }
                    attempts[number] = Logged(
                        group: group, position: LogPosition(index: entry.index, term: entry.term),
                        shard: write.shard, epoch: write.epoch)
                }
            }
        }
        return attempts
    }
}
