// Reads that do not trust the leader's lease.

import KVBase
import ReplicationCore
import ShardCore

/// Answers that leave once a majority has confirmed that their replica led when they were asked for.
///
/// The value is read at once, or at its place between the writes of its key, so that the order of
/// requests does not depend on when the majority speaks. A number stands here from `ask` until both the
/// answer and the word of the majority are there.
public struct UnconfirmedResponses: Sendable {
    /// What becomes of an answer.
    public enum Verdict: Sendable {
        /// It leaves now.
        case send
        /// It has to wait: `keep` it.
        case keep
        /// The replica did not lead for sure: the read is to be repeated.
        case refuse
    }

    private enum State {
        case asked
        case refused
        case answered(Waiter, Bytes)
    }

    /// Most bytes of answers that wait.
    public static let bytesMax = 64 << 20

    private var reads: [UInt32: (group: GroupID, keyHash: UInt64, state: State)] = [:]
    /// How many of them are for a key, by its hash; never 0.
    private var keys: [UInt64: Int] = [:]
    /// And of a group.
    private var groups: [GroupID: Int] = [:]
    private var lastNumber: UInt32 = 0
    /// The bytes of the answers that wait.
    public private(set) var byteCount = 0

    public init() {}

    public var count: Int { reads.count }

    public func hasRead(of group: GroupID) -> Bool { groups[group] != nil }

    public func hasRead(ofKey key: UnsafeRawBufferPointer) -> Bool {
        !reads.isEmpty && keys[stableHash(key)] != nil
    }

    /// Begins with a read. If its answer has to wait, the waiter gets a number, and its replica is to be given the event.
    ///
    /// One without a lease waits rather than being refused, or the writes behind it would overtake it. One with a lease
    /// waits for earlier reads of its key: if they had to be repeated, they could see something newer than it has.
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

    /// The read is about to be answered. But for `.keep` this ends it.
    public mutating func response(_ number: UInt32, isError: Bool) -> Verdict {
        guard let read = reads[number] else { return .send }
        if case .asked = read.state, !isError { return .keep }
        _ = remove(number)
        if case .refused = read.state, !isError { return .refuse }
        return .send
    }

    /// A request will begin again, or never be answered. Returns its waiter as it was before `ask`.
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

    /// A majority has spoken. Returns the answer that was kept, if it is there.
    public mutating func confirm(_ number: UInt32) -> (Waiter, Bytes)? { remove(number) }

    /// No majority will speak. Returns whom to tell now.
    public mutating func refuse(_ number: UInt32) -> Waiter? {
        if case .answered = reads[number]?.state { return remove(number)?.0 }
        reads[number]?.state = .refused
        return nil
    }

    /// The replica of `group` has ended. Returns whom to tell now.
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
