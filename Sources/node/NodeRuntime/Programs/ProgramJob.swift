import KVBase
import LeaderCommands
import NodeCore
import ShardCore

/// A program that a leader has admitted, with what its attempts so far have learned.
struct ProgramJob {
    let code: OperationCode
    let shard: ShardID
    let epoch: Epoch
    let number: RequestNumber?
    let program: Program
    let transaction: EnclosingTransaction?
    let waiter: Waiter
    let seed: UInt64
    var deadline: Instant
    var reservation = KeyReservations.Request()
    /// The hashes of the keys with pending writes that blocked the last attempt.
    var keyHashes: [UInt64] = []
    var misses: [Bytes] = []
    var readAhead = PageReadAheadBudget()
    var notBefore = Instant.origin
    /// The CPU time of all attempts.
    var cpuTime = Nanoseconds.zero

    var byteCount: Int { program.commands.count + (transaction?.byteCount ?? 0) + 256 }
}
