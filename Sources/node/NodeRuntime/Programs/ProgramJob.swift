import KVBase
import LeaderCommands
import NodeCore
import ShardCore

/// A program that a leader has admitted, with what its attempts so far have learned.
struct ProgramJob {
    enum Size {
        /// The program runs on the event loop, because it has not exceeded `NodeLimits.programSlice`.
        case short
        /// The program needs a worker thread.
        case long
        /// The program needs a worker thread, and a reservation of the full memory limit.
        case large
    }

    let code: OperationCode
    let shard: ShardID
    let epoch: Epoch
    let number: RequestNumber?
    var program: Program
    let transaction: EnclosingTransaction?
    let waiter: Waiter
    let seed: UInt64
    let flow: ProgramFlow
    let admitted: Instant
    var deadline: Instant
    var size = Size.short
    /// Whether the program fits the event loop, and was made long only so that its large commit waits for its turn.
    var isPromoted = false
    /// The fetch of the program's commands from its router, if they exceed a frame and come in pieces; otherwise nil.
    var incoming: IncomingProgram?
    /// Whether SCRIPT KILL has selected the program. Its scripts then also fail in any later evaluation.
    var isKilled = false
    var run: LongPrograms.Run?
    /// Whether the program needs a worker, or has waited for a shard that another program holds. Its router then gets
    /// keep-alives.
    var isDelayed = false
    /// Whether the program is a query that must go through the log, because its result depends on a time that the log
    /// has yet to reach.
    var needsLog = false
    /// Whether the program reads too much to fetch from the moving shard's former owner, and so waits until the shard's
    /// copy is complete.
    var waitsForCopy = false
    var reservation = KeyReservations.Request()
    /// The hashes of the keys with pending writes that blocked the last attempt.
    var keyHashes: [UInt64] = []
    /// The routed keys that the last attempt needed from the former owner of `missedShard`.
    var misses: [Bytes] = []
    var missedShard = ShardID.none
    /// Whether the last attempt needed a range of keys from the former owner.
    var missedKeys = false
    var readAhead = PageReadAheadBudget()
    /// The summary of the last attempt's output, if that is large.
    var summary: ProgramSummary?
    /// The CPU time of all attempts.
    var cpuTime = Nanoseconds.zero

    /// A random number that identifies the program among those of all nodes.
    var id: UInt64 { seed }

    /// The job's memory in bytes, without the commands that arrive in pieces, which `incoming` claims.
    var byteCount: Int { program.inlineByteCount + (transaction?.byteCount ?? 0) + 256 }

    /// The shards that the program itself uses, without those of the tables in its transaction.
    var shards: [ShardID] { [shard] + program.otherShards.map(\.id) }

    func usesShard(where isSuch: (ShardID) -> Bool) -> Bool {
        isSuch(shard) || program.otherShards.contains { isSuch($0.id) }
    }

    var mustBeLogged: Bool { code != .query || needsLog }

    /// Whether a SCRIPT KILL for `user` ends the program: it needs a worker, has a script, is not yet evaluated, and
    /// belongs to that user. A nil `user` matches all users. A promoted program is spared while it only waits.
    func isKillable(for user: String?) -> Bool {
        size != .short && !program.scripts.isEmpty && run?.outcome == nil
            && (!isPromoted || run?.hasStarted == true) && (user == nil || user == program.user)
    }
}
