import KVBase
import SecurityCore
import ShardCore

/// Holds transactions until the records that they need from the former owners of their shards are logged. A transaction
/// may name thousands of large records, so only some are requested at a time, and each is logged as it arrives. The
/// transaction with the fewest keys left goes first.
public struct WaitingTransactions {
    /// Identifies a record of an importing shard that has not been copied yet.
    public struct Key: Hashable, Sendable {
        public var shard: ShardID
        public var epoch: Epoch
        /// The group that owned the shard before.
        public var source: GroupID
        public var routedKey: Bytes

        public init(shard: ShardID, epoch: Epoch, source: GroupID, routedKey: Bytes) {
            self.shard = shard
            self.epoch = epoch
            self.source = source
            self.routedKey = routedKey
        }
    }

    /// What an operation, or a `WATCH`, needs to know of its record. Only values count toward the transaction's read
    /// limit.
    public enum Need: Sendable { case nothing, version, value }

    /// The result for a transaction that has stopped waiting.
    public enum Outcome {
        /// Every record that the transaction depends on is in the log, or queued for it.
        case ready(operation: Bytes, Waiter, deadline: Instant)
        case tooLarge(Waiter)
        case failed(DatabaseError, Waiter)
    }

    private struct Waiting {
        let operation: Bytes
        let waiter: Waiter
        let deadline: Instant
        var unasked: ArraySlice<(key: Key, need: Need)>
        var unansweredCount: Int
        var valueBytes = 0

        var ready: Outcome { .ready(operation: operation, waiter, deadline: deadline) }
    }

    public struct Question {
        fileprivate let transaction: Int
        public let key: Key
        public let need: Need
        public fileprivate(set) var asked: Instant
    }

    /// The approximate limit for the bytes of fetched records that are requested, or logged and not yet applied. The
    /// group's other writes wait behind these records.
    static let windowBytes = 16 << 20
    /// The limit for the total size of waiting transactions, which users share.
    static let waitingBytesMax = 256 << 20
    /// The minimum bytes charged for a fetch or a waiting transaction. This allows at most 256 fetches and 4,096
    /// transactions.
    static let weightMin = 64 << 10

    private let valueBytesMax: Int
    private var waiting: [Int: Waiting] = [:]
    private var lastNumber = 0
    private var waitingBytes = FairShares<UserTag>()
    /// The numbers of the transactions that have keys left to request. The last one is served next.
    private var order: [Int] = []
    /// The requests in flight, by token. They outlive their transaction, because their responses still use the window.
    private var questions: [UInt64: Question] = [:]
    /// The expected size of the next response, estimated from recent ones.
    private var expectedBytes = Limits.valueBytesMax
    private var unapplied: [(entry: LogIndex, bytes: Int)] = []
    private var unappliedBytes = 0
    private var outcomes: [Outcome] = []

    /// `valueBytesMax` is the most bytes of values that one transaction may read.
    public init(valueBytesMax: Int) { self.valueBytesMax = valueBytesMax }

    public var isEmpty: Bool { waiting.isEmpty && questions.isEmpty && outcomes.isEmpty }

    // MARK: Coming and going

    /// Adds a transaction. Returns false, and adds nothing, if the waiting transactions already take too many bytes.
    /// `needs` lists the keys of the transaction's operations in order, then its watched keys.
    public mutating func add(
        _ operation: Bytes, _ waiter: Waiter, needs: [(key: Key, need: Need)], deadline: Instant
    ) -> Bool {
        guard
            waitingBytes.admits(
                Self.weight(operation), for: waiter.user, limit: Self.waitingBytesMax)
        else { return false }
        let wanted = Self.wanted(of: needs)
        let number = insert(operation, waiter, wanted, deadline)
        if wanted.isEmpty { end(number, \.ready) } else { lineUp(number) }
        // It could fill the window alone, and the answers to others say nothing of its records.
        if wanted.count * Limits.valueBytesMax > Self.windowBytes {
            expectedBytes = Limits.valueBytesMax
        }
        return true
    }

    /// Holds a ready transaction that the write queue could not admit. The next `tick` reports it as `.ready` again,
    /// unless its deadline has passed.
    public mutating func keepReady(_ operation: Bytes, _ waiter: Waiter, deadline: Instant) {
        _ = insert(operation, waiter, [], deadline)
    }

    private mutating func insert(
        _ operation: Bytes, _ waiter: Waiter, _ wanted: [(key: Key, need: Need)],
        _ deadline: Instant
    ) -> Int {
        lastNumber += 1
        waiting[lastNumber] = Waiting(
            operation: operation, waiter: waiter, deadline: deadline, unasked: wanted[...],
            unansweredCount: wanted.count)
        waitingBytes.add(Self.weight(operation), to: waiter.user)
        return lastNumber
    }

    private mutating func lineUp(_ number: Int) {
        let count = waiting[number]!.unasked.count
        let index = order.firstIndex { waiting[$0]!.unasked.count <= count }
        order.insert(number, at: index ?? order.count)
    }

    /// Returns the keys to fetch, each once. A value is not needed if an earlier operation overwrites the record.
    private static func wanted(of needs: [(key: Key, need: Need)]) -> [(key: Key, need: Need)] {
        var (overwritten, taken) = (Set<Key>(), Set<Key>())
        return needs.filter { key, need in
            if need == .nothing { overwritten.insert(key) }
            return (need == .version || !overwritten.contains(key)) && taken.insert(key).inserted
        }
    }

    private static func weight(_ operation: Bytes) -> Int { max(operation.count, weightMin) }

    public mutating func takeOutcome() -> Outcome? {
        outcomes.isEmpty ? nil : outcomes.removeFirst()
    }

    /// Removes all transactions and returns their waiters. This includes those whose records were already fetched,
    /// since those records may never reach the log.
    public mutating func removeAll() -> [Waiter] {
        defer { self = Self(valueBytesMax: valueBytesMax) }
        let ended = outcomes.map { outcome in
            switch outcome {
            case .ready(_, let waiter, _), .tooLarge(let waiter), .failed(_, let waiter): waiter
            }
        }
        return ended + waiting.sorted { $0.key < $1.key }.map(\.value.waiter)
    }

    private mutating func end(_ number: Int, _ outcome: (Waiting) -> Outcome) {
        guard let ended = waiting.removeValue(forKey: number) else { return }
        if !ended.unasked.isEmpty { order.removeAll { $0 == number } }
        waitingBytes.add(-Self.weight(ended.operation), to: ended.waiter.user)
        outcomes.append(outcome(ended))
    }

    // MARK: Questions

    /// Returns the next key to fetch and tracks the request under `token`, or returns nil if no key is left or
    /// `windowBytes` is used up. Settle the request with `didLog`, `putBack`, `pass` or `fail`.
    public mutating func ask(token: UInt64, at now: Instant) -> Key? {
        guard let number = order.last,
            questions.count * expectedBytes + unappliedBytes < Self.windowBytes
        else { return nil }
        let (key, need) = waiting[number]!.unasked.removeFirst()
        if waiting[number]!.unasked.isEmpty { order.removeLast() }
        questions[token] = Question(transaction: number, key: key, need: need, asked: now)
        return key
    }

    /// Returns the request with this token, or nil if no transaction waits for its response.
    public func question(_ token: UInt64) -> Question? {
        questions[token].flatMap { waiting[$0.transaction] == nil ? nil : $0 }
    }

    /// Settles the request `token`, whose fetched record is now queued for the log entry `entry`. `bytes` is the size
    /// of the record's value.
    public mutating func didLog(_ token: UInt64, bytes: Int, in entry: LogIndex) {
        if unapplied.last?.entry != entry { unapplied.append((entry, 0)) }
        unapplied[unapplied.count - 1].bytes += bytes
        unappliedBytes += bytes
        settle(token, bytes: bytes)
    }

    /// Whether another fetched record may be logged. It is false when responses were far larger than expected.
    public var canLogMore: Bool { unappliedBytes < 2 * Self.windowBytes }

    /// Cancels the request `token` and queues its key again, to be requested when `windowBytes` allows it.
    public mutating func putBack(_ token: UInt64) {
        guard let question = questions.removeValue(forKey: token),
            waiting[question.transaction] != nil
        else { return }
        waiting[question.transaction]!.unasked.append((question.key, question.need))
        order.removeAll { $0 == question.transaction }
        lineUp(question.transaction)
    }

    /// Settles a request that needs nothing logged.
    public mutating func pass(_ token: UInt64) { settle(token, bytes: 0) }

    public mutating func fail(_ token: UInt64, _ error: DatabaseError) {
        guard let question = questions.removeValue(forKey: token) else { return }
        end(question.transaction) { .failed(error, $0.waiter) }
    }

    private mutating func settle(_ token: UInt64, bytes: Int) {
        guard let question = questions.removeValue(forKey: token),
            var transaction = waiting[question.transaction]
        else { return }
        expectedBytes = max(bytes, expectedBytes - expectedBytes / 16, Self.weightMin)
        transaction.unansweredCount -= 1
        if question.need == .value { transaction.valueBytes += bytes }
        waiting[question.transaction] = transaction
        if transaction.valueBytes > valueBytesMax {
            end(question.transaction) { .tooLarge($0.waiter) }
        } else if transaction.unansweredCount == 0 {
            end(question.transaction, \.ready)
        }
    }

    public mutating func didApply(through index: LogIndex) {
        let applied = unapplied.prefix { $0.entry <= index }.map(\.bytes)
        unappliedBytes -= applied.reduce(0, +)
        unapplied.removeFirst(applied.count)
    }

    /// Fails the transactions that are past their deadline, and makes those held by `keepReady` ready again. Returns
    /// the requests that have been unanswered for `silence`, with their tokens, to be sent again.
    public mutating func tick(at now: Instant, silence: Nanoseconds) -> [(UInt64, Question)] {
        let late = DatabaseError(
            .unavailable, "the transaction waited too long for a shard that is being copied")
        let due = waiting.filter { $0.value.deadline <= now || $0.value.unansweredCount == 0 }
        for number in due.keys.sorted() {
            end(number) { $0.deadline <= now ? .failed(late, $0.waiter) : $0.ready }
        }
        let silent = questions.filter { now - $0.value.asked >= silence }.keys.sorted()
        return silent.compactMap { token in
            let open = question(token)
            if open == nil { pass(token) } else { questions[token]?.asked = now }
            return open.map { (token, $0) }
        }
    }
}
