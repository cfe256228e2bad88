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

    /// Charges quotas for the CPU time of one evaluation, whatever its outcome. Short programs and the waits of blocked
    /// commands are exempt. Do not call it for an evaluation that lacked records of a moving shard, which is not the
    /// client's doing.
    func charge(
        _ time: Nanoseconds, of output: ProgramRunner.Output?, _ job: ProgramJob,
        in owned: OwnedShard
    ) {
        // A blocked command has paid for its attempt, and has no say in how often its wait is renewed.
        guard job.code != .wait else { return }
        // What fits a slice of the loop is short, whatever the clocks of a busy machine say.
        guard job.size != .short else { return }
        let requests = ProgramCharges.requests(for: time, commandCount: output?.runs.count ?? 1)
        intake.costs.surcharge(requests: requests, to: owned.shard.table, for: job.waiter)
    }

    /// Adds a program's commands, replies and written bytes to the load statistics and quotas. Call it once per
    /// program, with its final output.
    func count(_ output: ProgramRunner.Output, of job: ProgramJob, in shards: ProgramShards) {
        countCommands(output, of: job, in: shards)
        let owned = shards.main
        let sent = job.summary?.replyBytes ?? output.result.replies.reduce(0) { $0 + $1.count }
        let written =
            job.summary?.writtenBytes
            ?? ProgramCharges.bytes(for: output, sentBytes: job.program.byteCount)
        intake.costs.surcharge(bytes: written, to: owned.shard.table, for: job.waiter)
        writes.counter.countResponse(bytes: sent, owned, job.waiter)
        intake.costs.load.add(bytes: sent, to: owned, group: raft.store.group)
        for name in output.runs.abortedNames(isTransaction: job.program.isTransaction) {
            raft.context.metrics.abortedPrograms.increment()
            intake.costs.aborts.record(name, in: owned.shard.table, now: raft.context.now)
        }
    }

    /// Counts each command, or the samples and totals that stand for the commands of a large output.
    private func countCommands(
        _ output: ProgramRunner.Output, of job: ProgramJob, in shards: ProgramShards
    ) {
        let bytes = job.program.byteCount / max(1, output.result.replies.count)
        // The commands share the CPU time in proportion to their durations, which are cheaper to read.
        let total = job.summary?.duration ?? output.runs.reduce(.zero) { $0 + $1.duration }
        func cpuTime(for duration: Nanoseconds) -> Nanoseconds {
            Nanoseconds(job.cpuTime.count.share(duration.count, of: max(1, total.count)))
        }
        func count(_ key: Bytes, times: Int, duration: Nanoseconds) {
            let owned = shards.shard(of: key)
            key.withUnsafeBytes(owned.partitioning.routedKey).withUnsafeBytes {
                writes.counter.count(
                    owned, routedKey: $0, isWrite: job.code.isWrite, bytes: bytes, times: times,
                    job.waiter)
                intake.costs.load.sample(
                    $0, of: owned, group: raft.store.group, time: cpuTime(for: duration))
            }
        }
        guard let summary = job.summary else {
            for (key, run) in zip(output.keys, output.runs) {
                count(key, times: 1, duration: run.duration)
            }
            for run in output.runs {
                intake.costs.commandCosts.add(
                    CommandCosts.Call(
                        name: run.name, outcome: run.outcome, cpuTime: cpuTime(for: run.duration),
                        duration: run.duration))
            }
            return
        }
        for sample in summary.keys {
            count(sample.key, times: sample.commandCount, duration: sample.duration)
        }
        for var line in summary.lines {
            line.cpuTime = cpuTime(for: line.cpuTime)
            intake.costs.commandCosts.add(line)
        }
    }
}
