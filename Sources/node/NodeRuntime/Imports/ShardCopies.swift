import KVBase
import NodeCore
import SecurityCore
import ShardCore

/// The client requests that wait on a leader for records from the former owners of importing shards. They are dropped
/// when the leadership ends, since all durable progress is in the replicated state.
struct ShardCopies {
    static let pageBytesMax: UInt32 = 256 << 10
    /// How long to wait for a response before asking the former owner's next replica.
    static let responseWait = Nanoseconds.milliseconds(500)
    /// How long a request waits for the former owner's records before it fails.
    static let operationWait = Nanoseconds.seconds(3)
    /// The most single-key operations that may wait. `waitingPagesMax` is the limit for list requests. Users share both
    /// limits.
    static let waitingOperationsMax = 10_000
    static let waitingPagesMax = 256

    /// A request for one page of a key listing, which waits for the former owners' records in its range.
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
        /// The indices in `parts` that still lack a response, by token.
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
    /// A counter that selects which replica of the former owner to ask. It advances when one does not answer.
    private(set) var turn = 0
    private var turnBegan = Instant.origin

    func hasRoomForPage(of user: UserTag) -> Bool {
        pages.reduce(into: FairShares<UserTag>()) { $0.add(1, to: $1.waiter.user) }
            .admits(1, for: user, limit: Self.waitingPagesMax)
    }

    var isIdle: Bool { pages.isEmpty && fetches.isEmpty && transactions.isEmpty }

    /// Moves on to the next replica, because a request sent at `asked` has failed. Requests sent before the last move
    /// are ignored, so that many failures of one replica do not cycle back to it.
    mutating func passOverReplica(asked: Instant, now: Instant) {
        if asked >= turnBegan { (turn, turnBegan) = (turn + 1, now) }
    }
}
