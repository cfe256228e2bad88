import KVBase
import LeaderCommands
import NodeCore
import ShardCore

/// A program that a leader has admitted, with what its attempts so far have learned.
struct ProgramJob {
    enum Size {
        /// It has not yet outlasted a slice of the loop.
        case short
        /// It needs a worker.
        case long
        /// It needs a worker, and one of the node's few claims to much memory.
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
    /// Set if its commands come in pieces.
    var incoming: IncomingProgram?
    /// Whether SCRIPT KILL has found it, which also ends the scripts of its later evaluations.
    var isKilled = false
    var run: LongPrograms.Run?
    /// Whether it is long or has waited for a hold. Its router is then told to go on waiting.
    var isDelayed = false
    /// Whether it is a query whose result depends on a time that the log has yet to reach.
    var needsLog = false
    /// Whether it reads too much to fetch from the shard's former owner.
    var waitsForCopy = false
    var reservation = KeyReservations.Request()
    /// The hashes of the keys with pending writes that blocked the last attempt.
    var keyHashes: [UInt64] = []
    var misses: [Bytes] = []
    /// Whether the last attempt needed a range of keys from the former owner.
    var missedKeys = false
    var readAhead = PageReadAheadBudget()
    /// The summary of the last attempt's output, if that is large.
    var summary: ProgramSummary?
    /// The CPU time of all attempts.
    var cpuTime = Nanoseconds.zero

    /// A random number that identifies it among the programs of all nodes.
    var id: UInt64 { seed }

    /// Its size without the pieces, which `PieceBudget` counts.
    var byteCount: Int { program.inlineByteCount + (transaction?.byteCount ?? 0) + 256 }

    /// Whether SCRIPT KILL ends it: it is long, has a script and is not yet evaluated. `user` is nil for all users.
    func isKillable(for user: String?) -> Bool {
        size != .short && !program.scripts.isEmpty && run?.outcome == nil
            && (user == nil || user == program.user)
    }
}
