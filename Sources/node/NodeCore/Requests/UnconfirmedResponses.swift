import KVBase
import ReplicationCore

/// Holds the responses to reads until a majority has confirmed that their replica led when they arrived.
///
/// The value is read at once, or in order with the writes of its key, so that the order of requests does not depend on when the
/// confirmation comes. A read is tracked from `ask` until it has both its response and its confirmation.
public struct UnconfirmedResponses: Sendable {
    /// What to do with a response that is ready.
    public enum Verdict: Sendable {
        /// Send it now.
        case send
        /// Pass it to `hold`, because the confirmation is still pending.
        case keep
        /// The leadership was not confirmed, so the read must be repeated.
        case refuse
    }

    private enum State {
        case asked
        case refused
        case answered(Waiter, Bytes)
    }

    /// The limit for the total size of held responses.
    public static let bytesMax = 64 << 20

    private var reads: [UInt32: (group: GroupID, keyHash: UInt64, state: State)] = [:]
    /// The number of tracked reads per key hash; never 0.
    private var keys: [UInt64: Int] = [:]
    /// The number of tracked reads per group; never 0.
    private var groups: [GroupID: Int] = [:]
    private var lastNumber: UInt32 = 0
    /// The total size of the held responses.
    public private(set) var byteCount = 0

    public init() {}

    public var count: Int { reads.count }

    public func hasRead(of group: GroupID) -> Bool { groups[group] != nil }

    public func hasRead(ofKey key: UnsafeRawBufferPointer) -> Bool {
        !reads.isEmpty && keys[stableHash(key)] != nil
    }

    /// Starts tracking a read whose response must wait for a confirmation of leadership, sets `waiter.confirmation`,
    /// and returns the Raft event that requests the confirmation. Returns nil if the read need not wait.
    ///
    /// A read without a lease waits instead of being refused, or later writes would overtake it. A read with a lease
    /// waits only if earlier reads of its key are waiting: if they had to be repeated, they could see a newer value
    /// than this read.
    public mutating func ask(
        _ group: GroupID, key: UnsafeRawBufferPointer, isLeased: Bool, _ waiter: inout Waiter
    ) -> Event? {
        if isLeased, !hasRead(ofKey: key) { return nil }
        let hash = stableHash(key)
        repeat { lastNumber &+= 1 } while lastNumber == 0 || reads[lastNumber] != nil
        reads[lastNumber] = (group, hash, .asked)
        keys[hash, default: 0] += 1
        groups[group, default: 0] += 1
        waiter.confirmation = lastNumber
        return .read(token: UInt64(lastNumber), isLeased ? .lease : .quorum)
    }

    /// Decides what to do with the response to a read. Unless the verdict is `.keep`, the read is no longer tracked.
    public mutating func verdict(for number: UInt32, isError: Bool) -> Verdict {
        guard let read = reads[number] else { return .send }
        if case .asked = read.state, !isError { return .keep }
        _ = remove(number)
        if case .refused = read.state, !isError { return .refuse }
        return .send
    }

    /// Stops tracking a read that will be restarted or never answered. Returns its waiter as it was before `ask`.
    @discardableResult public mutating func withdraw(_ waiter: Waiter) -> Waiter {
        guard waiter.slot >= 0 else { return waiter }
        _ = remove(waiter.confirmation)
        var waiter = waiter
        waiter.confirmation = 0
        return waiter
    }

    public mutating func hold(_ response: Bytes, for waiter: Waiter) {
        reads[waiter.confirmation]?.state = .answered(waiter, response)
        byteCount += response.count
    }

    /// Records the confirmation of a read, and returns its held response if it has one.
    public mutating func confirm(_ number: UInt32) -> (Waiter, Bytes)? { remove(number) }

    /// Records that a read will not be confirmed. Returns its waiter if its response was already held.
    public mutating func refuse(_ number: UInt32) -> Waiter? {
        if case .answered = reads[number]?.state { return remove(number)?.0 }
        reads[number]?.state = .refused
        return nil
    }

    /// Refuses all reads of a replica that has stopped, and returns the waiters whose responses were held.
    public mutating func refuseAll(of group: GroupID) -> [Waiter] {
        reads.filter { $0.value.group == group }.keys.sorted().compactMap { refuse($0) }
    }

    private mutating func remove(_ number: UInt32) -> (Waiter, Bytes)? {
        guard let read = reads.removeValue(forKey: number) else { return nil }
        keys[read.keyHash] = keys[read.keyHash].flatMap { $0 > 1 ? $0 - 1 : nil }
        groups[read.group] = groups[read.group].flatMap { $0 > 1 ? $0 - 1 : nil }
        guard case .answered(let waiter, let response) = read.state else { return nil }
        byteCount -= response.count
        return (waiter, response)
    }
}
