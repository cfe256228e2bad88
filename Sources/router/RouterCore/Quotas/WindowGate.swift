import KVBase
import RESP
import RedisCommands
import ShardCore

/// Makes one connection's programs obey the concurrency limits of their quotas, by taking and releasing places in the
/// quotas' `ProgramWindow`s.
///
/// The places of a closed connection are left to expire, because its programs may still run.
final class WindowGate {
    private struct Place {
        let slot: UInt32
        let window: ProgramWindow
        let round: UInt64
    }

    private let router: Router
    private let keyspace: Keyspace
    private let transaction: ClientTransaction
    private let pipeline: Pipeline

    /// The places that this connection's unanswered commands occupy in windows, in the order of their reply slots.
    @exclusivity(unchecked) private var places: [Place] = []

    init(_ keyspace: Keyspace, _ transaction: ClientTransaction, _ pipeline: Pipeline) {
        router = pipeline.router
        (self.keyspace, self.transaction, self.pipeline) = (keyspace, transaction, pipeline)
    }

    /// Runs the command by calling `execute`, and returns true; a command that may be a program takes a place in the
    /// windows of its quotas. If a window has no room, returns false instead, and defers the command or, after too long
    /// a wait, refuses it. A blocking command, whose reply slot `isBlocked` identifies, takes no place.
    func run(_ command: ParsedCommand, isBlocked: (UInt32) -> Bool, _ execute: () -> Void) -> Bool {
        releaseAnswered()
        let windows =
            mayBeProgram(command)
            ? router.quotas.windows(
                user: pipeline.connection.user, table: keyspace.database.tableName) : []
        if let full = windows.first(where: mustWait) {
            wait(for: full, command)
            return false
        }
        let slot = pipeline.replies.ring.head &+ UInt32(pipeline.replies.ring.count)
        execute()
        guard pipeline.replies.contains(slot), !isBlocked(slot) else { return true }
        for window in windows {
            places.append(Place(slot: slot, window: window, round: window.take(now: router.now)))
        }
        return true
    }

    func releaseAnswered() {
        guard !places.isEmpty else { return }
        let answered = places.prefix { !pipeline.replies.contains($0.slot) }.count
        for place in places[..<answered] { place.window.release(takenIn: place.round) }
        places.removeFirst(answered)
    }

    private func mayBeProgram(_ command: ParsedCommand) -> Bool {
        guard pipeline.connection.account != nil else { return false }
        if transaction.isOpen { return command.argument(0, is: "EXEC") }
        guard let id = CommandTable.find(command), id.traits.usesRecords,
            id.spec.accepts(command.count)
        else { return false }
        return id.traits.handler == .program
            || id.traits.target == .fields && !keyspace.isTable(command[1])
    }

    private func mustWait(for window: ProgramWindow) -> Bool {
        let deferred = pipeline.deferred
        // Waiting would discard what the command has learned for this run.
        if deferred.isMapConfirmed || deferred.needsEvaluation {
            return false
        }
        return window.freePlaces(now: router.now) == 0
            || window.hasWaiters && deferred.waitingSince == nil
    }

    private func wait(for window: ProgramWindow, _ command: ParsedCommand) {
        guard pipeline.replies.ring.isEmpty else {
            return pipeline.postpone(command, .waitingForEarlier)
        }
        let since = pipeline.deferred.waitingSince ?? router.now
        let deadline = since + router.core.tuning.requestDeadline
        guard router.now < deadline else {
            router.statistics.quotaRefusals += 1
            pipeline.recorder.begin(CommandTable.find(command))
            return pipeline.reject(router.quotas.countRefusal(by: window))
        }
        pipeline.postpone(command, .waitingForTable)
        router.fullWindows.wait(for: window, until: deadline) { [weak pipeline] in
            if let pipeline, pipeline.mode == .waitingForTable { pipeline.proceed() }
        }
    }
}
