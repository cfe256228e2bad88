import KVBase
import LeaderCommands
import Metrics
import NodeCore
import ShardCore
import TelemetryCore

/// Adds what programs cost to the load of their shard and keys, to the statistics of commands, and to quotas.
struct ProgramMeter {
    private let raft: RaftDriver
    private let writes: WritePipeline
    private let intake: RequestIntake

    init(_ raft: RaftDriver, writes: WritePipeline, intake: RequestIntake) {
        (self.raft, self.writes, self.intake) = (raft, writes, intake)
    }

    /// Charges quotas for the CPU time of one evaluation, whatever its outcome. Do not call it for one that lacked
    /// records of a moving shard, which is not the client's doing.
    func charge(
        _ time: Nanoseconds, of output: ProgramRunner.Output?, _ job: ProgramJob,
        in owned: OwnedShard
    ) {
        // A blocked command has paid for its attempt, and has no say in how often its wait is renewed.
        guard job.code != .wait else { return }
        let requests = ProgramCharges.requests(for: time, commandCount: output?.runs.count ?? 1)
        intake.costs.surcharge(requests: requests, to: owned.shard.table, for: job.waiter)
    }

    /// Counts a program once, when it has its final output.
    func count(_ output: ProgramRunner.Output, of job: ProgramJob, in owned: OwnedShard) {
        let commandBytes = job.program.byteCount / max(1, output.result.replies.count)
        if let summary = job.summary {
            countCommands(summary, bytes: commandBytes, of: job, in: owned)
        } else {
            countCommands(output, bytes: commandBytes, of: job, in: owned)
        }
        let sent = job.summary?.replyBytes ?? output.result.replies.reduce(0) { $0 + $1.count }
        let written =
            job.summary?.writtenBytes
            ?? ProgramCharges.bytes(for: output.effects, sentBytes: job.program.byteCount)
        intake.costs.surcharge(bytes: written, to: owned.shard.table, for: job.waiter)
        writes.counter.countResponse(bytes: sent, owned, job.waiter)
        intake.costs.load.add(bytes: sent, to: owned, group: raft.store.group)
        for name in output.runs.abortedNames(isTransaction: job.program.isTransaction) {
            raft.context.metrics.abortedPrograms.increment()
            intake.costs.aborts.record(name, in: owned.shard.table, now: raft.context.now)
        }
    }

    private func countCommands(
        _ summary: ProgramSummary, bytes: Int, of job: ProgramJob, in owned: OwnedShard
    ) {
        func cpuTime(for duration: Nanoseconds) -> Nanoseconds {
            Nanoseconds(job.cpuTime.count.share(duration.count, of: max(1, summary.duration.count)))
        }
        for sample in summary.keys {
            sample.key.withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                writes.counter.count(
                    owned, routedKey: $0, isWrite: job.code.isWrite, bytes: bytes,
                    times: sample.commandCount, job.waiter)
                intake.costs.load.sample(
                    $0, of: owned, group: raft.store.group, time: cpuTime(for: sample.duration))
            }
        }
        for var line in summary.lines {
            line.cpuTime = cpuTime(for: line.cpuTime)
            intake.costs.commandCosts.add(line)
        }
    }

    private func countCommands(
        _ output: ProgramRunner.Output, bytes: Int, of job: ProgramJob, in owned: OwnedShard
    ) {
        for key in output.keys {
            key.withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                writes.counter.count(
                    owned, routedKey: $0, isWrite: job.code.isWrite, bytes: bytes, job.waiter)
            }
        }
        // The commands share the CPU time in proportion to their durations, which are cheaper to read.
        let duration = max(1, output.runs.reduce(0) { $0 + $1.duration.count })
        for (index, run) in output.runs.enumerated() {
            let time = Nanoseconds(job.cpuTime.count.share(run.duration.count, of: duration))
            intake.costs.commandCosts.add(
                CommandCosts.Call(
                    name: run.name, outcome: run.outcome, cpuTime: time, duration: run.duration))
            guard index < output.keys.count else { continue }
            output.keys[index].withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                intake.costs.load.sample($0, of: owned, group: raft.store.group, time: time)
            }
        }
    }
}
