// The shards of the groups that a plan takes from, fetched when first needed.

import KVBase

struct ShardCatalog {
    /// Only this many of a group's busiest shards are considered for splits.
    private static let dividedMax = 8
    /// If a load report lists at least this many shards of a group, the group's load that they do not account for is
    /// attributed to unlisted shards.
    private static let crowd = 16

    private let source: any ShardSource
    private let watch: ShardWatch
    private let now: Instant
    private var models: [GroupID: [ShardModel]] = [:]
    /// Shards that may neither move nor be split.
    var barred: [ShardID: Obstacle] = [:]
    /// The groups from which no shard is taken until their load has been measured again.
    var resting: Set<GroupID> = []
    /// The groups whose shards could not be modelled or divided, because their load reports or key samples are not
    /// current yet.
    private var unreported: Set<GroupID> = []

    var awaitsReports: Bool { !unreported.isEmpty }

    init(_ source: any ShardSource, watch: ShardWatch, now: Instant) {
        self.source = source
        self.watch = watch
        self.now = now
    }

    mutating func shards(of group: Layout.Group) -> [ShardModel] {
        if let known = models[group.id] { return known }
        let fetched = group.isPlanned || resting.contains(group.id) ? [] : fetch(group)
        models[group.id] = fetched
        return fetched
    }

    func isPending(_ group: GroupID) -> Bool {
        resting.contains(group) || unreported.contains(group)
    }

    mutating func remove(_ piece: Piece) {
        guard let shard = models[piece.group]?.remove(at: piece.shard) else { return }
        models[piece.group]? += shard.removing(piece)
    }

    /// Models a group's shards, with their reported loads scaled to the group's smoothed load. Returns none if the
    /// reports do not show where the load is.
    private mutating func fetch(_ group: Layout.Group) -> [ShardModel] {
        let shards = source.shards(in: group.id).filter { $0.load.leader > 0 }
            .sorted { ($1.load.leader, $0.id) < ($0.load.leader, $1.id) }
        let named = shards.reduce(0) { $0 + $1.load.leader }
        let reported = max(named, group.facts.load?.leader ?? 0)
        // Between bursts, or after a change of leader or a split, reports do not show where the load is.
        guard reported * 2 >= group.load.leader,
            shards.allSatisfy({ $0.isMeasured || $0.load.leader * 4 < reported })
        else {
            unreported.insert(group.id)
            return []
        }
        var models = shards.enumerated().map { rank, shard in
            var shard = shard
            shard.load = shard.load.scaled(group.load.leader, of: reported)
            if let obstacle = group.facts.shardObstacle {
                (shard.moveObstacle, shard.splitObstacle) = (obstacle, obstacle)
            }
            return model(of: shard, in: group.id, mayDivide: rank < Self.dividedMax)
        }
        if shards.count >= Self.crowd, named < reported.scaled(900) {
            let bytes = max(0, shards.reduce(group.facts.bytes) { $0 - $1.bytes })
            let load = group.load.scaled(reported - named, of: reported)
            models.append(
                ShardModel(LoadedShard(id: .none, epoch: .none, load: load, bytes: bytes)))
        }
        return models
    }

    private mutating func model(of shard: LoadedShard, in group: GroupID, mayDivide: Bool)
        -> ShardModel
    {
        var shard = shard
        if let obstacle = barred[shard.id] {
            (shard.moveObstacle, shard.splitObstacle) = (obstacle, obstacle)
        }
        var model = ShardModel(shard)
        guard mayDivide, shard.splitObstacle == nil else { return model }
        let keys = shard.isMeasured ? source.keys(of: shard.id) : KeyProfile()
        if let share = watch.tailShare(of: shard, keys) {
            model.divide(tailShare: share, at: keys.cuts.last)
        } else {
            let isYoung = !shard.isMeasured || watch.isYoung(shard, now: now)
            model.divide(by: keys, isYoung: isYoung)
            if keys.cuts.isEmpty, model.segments[0].obstacle == nil { unreported.insert(group) }
        }
        return model
    }
}
