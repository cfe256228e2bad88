import KVBase

/// Holds the responses to reads until a majority has confirmed that their replica led after they arrived.
///
/// The reads that a group admits for one round share one numbered *confirmation*. A value is read at once, or in order
/// with the writes of its key, so the order of requests does not depend on when the confirmation comes. A response may
/// also be ready only after its confirmation has ended.
public struct UnconfirmedResponses: Sendable {
    public enum State: Hashable, Sendable {
        /// The confirmation is still missing. The value is the index to pass to `hold`.
        case pending(Int)
        case confirmed
        /// The leadership was not confirmed, so the read must be repeated.
        case refused
    }

    /// Consecutive responses to one session.
    public struct Run: Sendable {
        /// For a run from a read lane, it has no token.
        public let waiter: Waiter
        /// The number of responses if a read lane wrote them; nil for a single response from the event loop.
        public let laneCount: Int?
        /// The place of the encoded responses in `Batch.responses`.
        public let bytes: Range<Int>
    }

    /// The responses that wait for one confirmation.
    public struct Batch: Sendable {
        fileprivate let number: UInt64
        public let group: GroupID
        public fileprivate(set) var responses = ByteWriter()
        public fileprivate(set) var runs: [Run] = []
    }

    private static let refusalsMax = 4_096

    /// The pending confirmations, in ascending order.
    private var batches: [Batch] = []
    private var lastNumber: UInt64 = 0
    /// The latest refused confirmations, ascending. All up to `forgotten` count as refused too, which costs a retry.
    private var refused: [UInt64] = []
    private var forgotten: UInt64 = 0

    public init() {}

    /// The number of pending confirmations.
    public var count: Int { batches.count }

    /// Starts a confirmation, and returns its number for `Waiter.confirmation`, which is never 0.
    public mutating func open(for group: GroupID) -> UInt32 {
        repeat { lastNumber += 1 } while UInt32(truncatingIfNeeded: lastNumber) == 0
        batches.append(Batch(number: lastNumber, group: group))
        return UInt32(truncatingIfNeeded: lastNumber)
    }

    public func state(of number: UInt32) -> State {
        let number = widened(number)
        if let index = index(of: number) { return .pending(index) }
        if number <= forgotten { return .refused }
        // Nearly every response is newer than all refusals, and must not pay for searching them.
        guard let newest = refused.last, number <= newest else { return .confirmed }
        return refused.contains(number) ? .refused : .confirmed
    }

    /// Keeps the responses that `body` encodes for the pending confirmation at `index`, and returns their size.
    @inline(__always)
    public mutating func hold(
        at index: Int, for waiter: Waiter, laneCount: Int? = nil, _ body: (inout ByteWriter) -> Void
    ) -> Int {
        let start = batches[index].responses.count
        body(&batches[index].responses)
        let bytes = start..<batches[index].responses.count
        batches[index].runs.append(Run(waiter: waiter, laneCount: laneCount, bytes: bytes))
        return bytes.count
    }

    /// Ends a confirmation that a majority has given, and returns its responses. Returns nil if it has ended before.
    public mutating func confirm(_ number: UInt32) -> Batch? {
        index(of: widened(number)).map { batches.remove(at: $0) }
    }

    /// Ends a confirmation that will not be given, and returns its responses. Returns nil if it has ended before.
    public mutating func refuse(_ number: UInt32) -> Batch? {
        guard let batch = confirm(number) else { return nil }
        if refused.count == Self.refusalsMax { forgotten = max(forgotten, refused.removeFirst()) }
        let before = refused.lastIndex { $0 < batch.number } ?? -1
        refused.insert(batch.number, at: before + 1)
        return batch
    }

    public func pendingNumbers(of group: GroupID) -> [UInt32] {
        batches.filter { $0.group == group }.map { UInt32(truncatingIfNeeded: $0.number) }
    }

    /// Returns the latest confirmation with these low 32 bits. No request lives long enough to mean an earlier one.
    private func widened(_ number: UInt32) -> UInt64 {
        lastNumber &- UInt64(UInt32(truncatingIfNeeded: lastNumber) &- number)
    }

    private func index(of number: UInt64) -> Int? {
        var (low, high) = (0, batches.count)
        while low < high {
            let middle = (low + high) / 2
            if batches[middle].number < number { low = middle + 1 } else { high = middle }
        }
        return low < batches.count && batches[low].number == number ? low : nil
    }
}
