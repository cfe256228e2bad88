// The copies of shards that a group takes over, as its leader keeps them.

import KVBase
import NodeCore
import ShardCore

/// What the leader of a group that takes shards over has asked for. Everything that must survive a
/// leader is in the replicated state; this is lost with the leadership and started over.
struct ShardCopies {
    static let pageBytesMax: UInt32 = 256 << 10
    /// Silence after which the next replica of the former owner is asked.
    static let responseWait = Nanoseconds.milliseconds(500)
    /// An operation that learns nothing of its key in this time is given back.
    static let operationWait = Nanoseconds.seconds(3)
    static let waitingOperationsMax = 10_000
    static let waitingPagesMax = 256

    /// A page of a list, which waits for what the former owners hold of it.
    struct Page {
        struct Part {
            var request: ShardReadRequest
            var asked: Instant
            var response: ShardRecords?
        }

        var operation: Bytes
        var waiter: Waiter
        var deadline: Instant
        var parts: [Part]
        /// Places in `parts`, by their tokens.
        private(set) var unanswered: [UInt64: Int]

        init(_ operation: ClientOperation, _ waiter: Waiter, deadline: Instant, parts: [Part]) {
            self.operation = Bytes(operation.bytes)
            self.waiter = waiter
            self.deadline = deadline
            self.parts = parts
            unanswered = Dictionary(zip(parts.map(\.request.token), parts.indices)) { $1 }
        }

        mutating func receive(_ response: ShardRecords) {
            guard let part = unanswered.removeValue(forKey: response.token) else { return }
            parts[part].response = response
        }
    }

    var pages: [Page] = []
    var fetches = PendingFetches()
    var loggedImports = LoggedImports()
    var transactions = WaitingTransactions(valueBytesMax: ReplicaStore.transactionWorkMax)
    /// Which replica of the former owner to ask; moves on when one does not answer.
    private(set) var turn = 0
    private var turnBegan = Instant.origin

    var isIdle: Bool { pages.isEmpty && fetches.isEmpty && transactions.isEmpty }

    /// What was `asked` then got no answer. All questions to one replica count once, or the turn would come back to it.
    mutating func passOverReplica(asked: Instant, now: Instant) {
        if asked >= turnBegan { (turn, turnBegan) = (turn + 1, now) }
    }
}
