import EventLoop
import KVBase
import LeaderCommands
import NodeCore
import ShardCore
import ValueCore

/// Holds a leader's blocking commands that found nothing, until one of their keys is written.
final class ProgramWaits {
    private static let blockingMax = Nanoseconds.seconds(1)

    private let raft: RaftDriver
    private let context: NodeContext
    private let intake: RequestIntake
    private var blocked = BlockedClients<Waiter>()

    init(_ raft: RaftDriver, intake: RequestIntake) {
        (self.raft, context, self.intake) = (raft, raft.context, intake)
    }

    var isEmpty: Bool { blocked.isEmpty }

    /// Handles a trial run of a blocking command. If it found nothing, the response waits for a write or a timeout.
    func block(_ job: ProgramJob, _ output: ProgramRunner.Output, in owned: OwnedShard) {
        guard let wait = output.wait, let blocking = job.program.blocking else {
            return intake.respond(to: job.waiter, with: ProgramResult())
        }
        let id = blocked.add(job.waiter, wait, in: owned.shard.table, since: blocking.since)
        context.loop.schedule(after: min(blocking.duration, Self.blockingMax)) { [weak self] in
            guard let self, let waiter = blocked.remove(id) else { return }
            var result = ProgramResult()
            result.ending = .blocked(retry: [])
            intake.respond(to: restarted(waiter), with: result)
        }
    }

    /// Wakes the commands that wait for the key of an effect that will be logged.
    func wake(for effect: ProgramEffect, in table: TableID) {
        guard let kind = effect.value?.kind else { return }
        for waiter in blocked.wake(.init(table, effect.key), holding: kind) {
            intake.respond(to: restarted(waiter), with: ProgramResult())
        }
    }

    /// Tells all routers to send their commands again, because shards may have left.
    func wakeAll() {
        for waiter in blocked.removeAll() {
            intake.respond(to: restarted(waiter), with: ProgramResult())
        }
    }

    /// Refuses all waits, because leadership has ended.
    func abandon() {
        for waiter in blocked.removeAll() { raft.respondNotLeader(restarted(waiter)) }
    }

    /// The waiter with its arrival time reset to now, so that the time spent blocked does not count as latency.
    private func restarted(_ waiter: Waiter) -> Waiter {
        var waiter = waiter
        waiter.received = context.now.microseconds
        return waiter
    }
}

extension RequestIntake {
    /// Sends the result of a program that is not logged.
    func respond(to waiter: Waiter, with result: ProgramResult) {
        result.encode().withUnsafeBytes {
            responder.reply(waiter, flags: [], sequencer: .zero, payload: $0)
        }
    }
}
