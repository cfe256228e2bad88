import KVBase
import NodeCore
import SecurityCore
import ShardCore
import ValueCore

/// The shards that a leader reserves for one program, while a worker evaluates it or its effects are committed, and the
/// requests that wait for them. Requests for other shards pass, also on the same connection.
///
/// Reads wait too: one could find a record expired that the program has seen alive, and is about to renew.
struct ShardHolds {
    typealias Request = (operation: Bytes, waiter: Waiter)

    private struct Hold {
        var holders = 0
        /// The requests that have already waited for a record from the shard's former owner. They arrived before any of
        /// `others` on the same keys, so they are admitted first.
        var imported: [Request] = []
        var others: [Request] = []
        var byteCounts = FairShares<UserTag>()
    }

    /// The most bytes of requests that may wait for one shard, shared fairly among users. A router leaves up to four
    /// times as much unanswered at a node, so it can still reach other shards.
    static let waitingBytesMax = 16 << 20
    private static let overheadBytes = 64

    /// The hold count and waiting requests of each shard. An entry remains after its last hold ends until its requests
    /// are taken, so that no later request overtakes them.
    private var holds: [ShardID: Hold] = [:]
    /// Whether a hold has ended since the last call of `takeReleased`, which may therefore have requests to return.
    private(set) var hasReleased = false

    var isEmpty: Bool { holds.isEmpty }

    /// Whether a program holds the shard.
    func contains(_ shard: ShardID) -> Bool { !isEmpty && holds[shard]?.holders ?? 0 > 0 }

    /// Whether the shard is held, or requests that waited for it have yet to be admitted.
    func delays(_ shard: ShardID) -> Bool { !isEmpty && holds[shard] != nil }

    /// The recipients of the waiting requests, in order of their shards.
    var waiters: [Waiter] {
        holds.sorted { $0.key < $1.key }.flatMap { $0.value.imported + $0.value.others }
            .map(\.waiter)
    }

    /// Holds the shard until a matching `end`. Holds may overlap.
    mutating func begin(_ shard: ShardID) { holds[shard, default: Hold()].holders += 1 }

    /// Ends one hold. The caller must mark the replica dirty, so that the waiting requests and programs continue.
    mutating func end(_ shard: ShardID) {
        holds[shard]!.holders -= 1
        hasReleased = true
    }

    /// Queues the request and returns true if it uses a shard that is held or still has waiting requests. Otherwise
    /// returns false. Throws if too many requests wait, or if the request is malformed.
    mutating func keep(_ operation: ClientOperation, _ waiter: Waiter) throws(DatabaseError) -> Bool
    {
        guard let shard = try Self.shards(of: operation).first(where: delays) else { return false }
        let byteCount = operation.bytes.count + Self.overheadBytes
        guard
            holds[shard]!.byteCounts.admits(
                byteCount, for: waiter.user, limit: Self.waitingBytesMax)
        else {
            throw DatabaseError(
                .overloaded,
                "too many requests wait for a long script or transaction on shard \(shard);"
                    + " nothing was applied")
        }
        var bytes = Bytes(operation.bytes)
        holds[shard]!.byteCounts.add(byteCount, to: waiter.user)
        if operation.flags.contains(.previousImported) {
            // The imported record may be outdated or lost when the request is admitted.
            bytes[ClientOperation.flagsOffset] &= ~OperationFlags.previousImported.lowByte
            holds[shard]!.imported.append((bytes, waiter))
        } else {
            holds[shard]!.others.append((bytes, waiter))
        }
        return true
    }

    /// Removes and returns the requests for the shards that are no longer held, in the order in which to admit them.
    mutating func takeReleased() -> [Request] {
        hasReleased = false
        return take { $0.holders == 0 }
    }

    /// Removes and returns all waiting requests. The holds stay until their holders end them.
    mutating func takeAll() -> [Request] { take { _ in true } }

    private mutating func take(where isSelected: (Hold) -> Bool) -> [Request] {
        var requests: [Request] = []
        for (shard, hold) in holds.sorted(by: { $0.key < $1.key }) where isSelected(hold) {
            requests += hold.imported + hold.others
            holds[shard] = hold.holders > 0 ? Hold(holders: hold.holders) : nil
        }
        return requests
    }

    private static func shards(of operation: ClientOperation) throws(DatabaseError) -> [ShardID] {
        var reader = ByteReader(operation.value)
        switch operation.code {
        case .list: return try ListRequest(from: &reader).parts.map(\.shard)
        case .readRecords: return try operation.looks().map(\.shard)
        case .transact: return try Transaction(from: &reader).shards
        default: return [operation.shard]
        }
    }
}

extension Transaction {
    /// The shards that the transaction watches, reads or writes. A shard may occur more than once.
    var shards: [ShardID] {
        watched.map(\.shard) + operations.map(\.shard) + (program.map { [$0.shard] } ?? [])
    }
}
