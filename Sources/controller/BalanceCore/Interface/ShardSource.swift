// What the balancer asks about shards. It asks only while load is uneven, so that a settled cluster
// costs nothing per shard.

import KVBase

public protocol ShardSource {
    /// The shards that are in the group now and whose load is reported or estimated.
    func shards(in group: GroupID) -> [LoadedShard]
    /// Returns where in the shard its load and bytes fall. It is called only for shards that might be split.
    func keys(of shard: ShardID) -> KeyProfile
}

public struct LoadedShard: Sendable {
    public var id: ShardID
    public var epoch: Epoch
    /// The load as last reported, not smoothed.
    public var load: Load
    public var bytes: Int
    /// Whether `load` was measured after the shard's last split or move.
    public var isMeasured = true
    /// Why the shard may not move, or nil if it may.
    public var moveObstacle: Obstacle?
    /// Why the shard may not be split, or nil if it may.
    public var splitObstacle: Obstacle?

    public init(id: ShardID, epoch: Epoch, load: Load, bytes: Int) {
        self.id = id
        self.epoch = epoch
        self.load = load
        self.bytes = bytes
    }
}

/// The distribution of a shard's load and bytes over its keys. Shares are in thousandths of the shard's total.
public struct KeyProfile: Sendable {
    public struct Cut: Hashable, Sendable {
        public var key: Bytes
        public var loadBelow: Int
        public var bytesBelow: Int

        public init(key: Bytes, loadBelow: Int, bytesBelow: Int) {
            self.key = key
            self.loadBelow = loadBelow
            self.bytesBelow = bytesBelow
        }
    }

    /// The valid split keys in order, including those just before and just after the hottest key.
    public var cuts: [Cut]
    /// The hottest key's share of the shard's load, in thousandths; 0 if no key stands out.
    public var hotKeyShare: Int
    /// Whether keys are accessed in order, so that the load moves on towards the end of the shard.
    public var isSequential: Bool

    public init(cuts: [Cut] = [], hotKeyShare: Int = 0, isSequential: Bool = false) {
        self.cuts = cuts
        self.hotKeyShare = hotKeyShare
        self.isSequential = isSequential
    }
}
