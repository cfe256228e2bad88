// Divides the CPU time of a frame or log entry among its requests.

import KVBase
import ShardCore

/// The CPU time of some work on the replicas of a group.
public struct ReplicaTimes: Hashable, Sendable {
    public let leader: Nanoseconds
    /// The time on each of the followers.
    public let follower: Nanoseconds
    public let followers: Int

    public init(leader: Nanoseconds, follower: Nanoseconds = .zero, followers: Int = 0) {
        self.leader = leader
        self.follower = follower
        self.followers = followers
    }

    public var total: Nanoseconds { Nanoseconds(leader.count + follower.count * UInt64(followers)) }

    fileprivate func share(_ part: UInt64, of whole: UInt64) -> ReplicaTimes {
        ReplicaTimes(
            leader: Nanoseconds(leader.count.share(part, of: whole)),
            follower: Nanoseconds(follower.count.share(part, of: whole)), followers: followers)
    }
}

/// Requests that a node handles together. Their CPU time is divided among them by operation count and size.
public struct CostBatch: Sendable {
    public struct Request: Sendable {
        public let waiter: Waiter
        public let group: GroupID
        public let shard: ShardID
        public let table: TableID

        public init(_ waiter: Waiter, group: GroupID, shard: ShardID, table: TableID) {
            self.waiter = waiter
            self.group = group
            self.shard = shard
            self.table = table
        }
    }

    /// The most requests of a batch that are charged CPU time. In a larger batch, a random sample is charged for the
    /// whole batch, to bound the overhead.
    public static let chargesMax = 16
    /// Handling this many bytes costs about as much as one more small request.
    private static let bytesPerOperation = 1_024

    private var entries: [(request: Request, weight: UInt64)] = []
    private var totalWeight: UInt64 = 0

    public init() {}

    public var isEmpty: Bool { entries.isEmpty }

    /// Adds a request with a weight for its operations and bytes. Consecutive calls for the same request and shard are
    /// combined.
    public mutating func add(_ request: Request, operations: Int = 1, bytes: Int) {
        let weight = UInt64(operations * Self.bytesPerOperation + bytes)
        guard weight > 0 else { return }
        totalWeight += weight
        if let last = entries.last?.request, last.waiter.token == request.waiter.token,
            last.waiter.slot == request.waiter.slot, last.shard == request.shard
        {
            entries[entries.count - 1].weight += weight
        } else {
            entries.append((request, weight))
        }
    }

    public mutating func removeAll() {
        entries.removeAll(keepingCapacity: entries.count <= 1_024)
        totalWeight = 0
    }

    /// Divides `time` among the requests by weight, and calls `charge` with each share. In a batch of more than
    /// `chargesMax` requests only a random sample is charged, such that each request's expected charge is its share.
    public func divide(
        _ time: ReplicaTimes, using generator: inout SeededRandom,
        charge: (Request, ReplicaTimes) -> Void
    ) {
        guard entries.count > Self.chargesMax else {
            for (request, weight) in entries {
                charge(request, time.share(weight, of: totalWeight))
            }
            return
        }
        // One request is drawn from each equal part of the weight. Equal distances could match a pipeline's pattern.
        let parts = UInt64(Self.chargesMax)
        let share = time.share(1, of: parts)
        var (index, end) = (0, entries[0].weight)
        for part in 0..<parts {
            let point = (part * totalWeight + generator.below(totalWeight)) / parts
            while end <= point {
                index += 1
                end += entries[index].weight
            }
            charge(entries[index].request, share)
        }
    }
}
