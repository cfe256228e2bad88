// Operations that wait for the former owner's record of their key.

import KVBase
import NodeCore
import SecurityCore
import ShardCore

/// The pending fetches of single records from the former owners of shards, with the operations that wait for them. A
/// fetch can be found in constant time by its key or by its token.
struct PendingFetches {
    struct Fetch {
        var shard: ShardID
        var epoch: Epoch
        var routedKey: Bytes
        var token: UInt64
        var asked: Instant
        var deadline: Instant
        /// The waiting operations, in order of arrival.
        var operations: [(bytes: Bytes, waiter: Waiter)]

        var hasWrite: Bool {
            operations.contains { (try? $0.bytes.withOperation { $0.code.isWrite }) ?? true }
        }
    }

    private struct Key: Hashable {
        var shard: ShardID
        var routedKey: Bytes
    }

    private var fetches: [UInt64: Fetch] = [:]
    private var tokens: [Key: UInt64] = [:]
    private var operationCounts = FairShares<UserTag>()

    var operationCount: Int { operationCounts.total }
    var isEmpty: Bool { operationCount == 0 }
    var all: [Fetch] { fetches.sortedByKey.map(\.value) }

    /// The fetches that satisfy `matches`, in the order of their tokens.
    func all(where matches: (Fetch) -> Bool) -> [Fetch] {
        fetches.filter { matches($0.value) }.sortedByKey.map(\.value)
    }

    subscript(token: UInt64) -> Fetch? { fetches[token] }

    func token(of routedKey: Bytes, in shard: ShardID) -> UInt64? {
        tokens[Key(shard: shard, routedKey: routedKey)]
    }

    func hasRoom(for user: UserTag) -> Bool {
        operationCounts.admits(1, for: user, limit: ShardCopies.waitingOperationsMax)
    }

    /// Adds a fetch, which must have an operation, and whose key must not be in flight already.
    mutating func insert(_ fetch: Fetch) {
        fetches[fetch.token] = fetch
        tokens[Key(shard: fetch.shard, routedKey: fetch.routedKey)] = fetch.token
        for (_, waiter) in fetch.operations { operationCounts.add(1, to: waiter.user) }
    }

    /// Adds an operation to the existing fetch with this token.
    mutating func append(_ operation: Bytes, _ waiter: Waiter, to token: UInt64) {
        fetches[token]?.operations.append((operation, waiter))
        operationCounts.add(1, to: waiter.user)
    }

    mutating func setAsked(_ token: UInt64, to time: Instant) { fetches[token]?.asked = time }

    mutating func remove(_ token: UInt64) {
        guard let fetch = fetches.removeValue(forKey: token) else { return }
        tokens[Key(shard: fetch.shard, routedKey: fetch.routedKey)] = nil
        for (_, waiter) in fetch.operations { operationCounts.add(-1, to: waiter.user) }
    }
}
