// A shard as a sequence of segments between its known split keys.

import KVBase

struct ShardModel: Sendable {
    struct Segment: Sendable {
        /// The segment's first key, or empty for the first segment of a shard.
        var start = Bytes()
        /// The CPU cost of the segment's requests on the leader, in microseconds per second.
        var cost: Int
        var bytes: Int
        /// Why the segment cannot be divided, or nil if more key samples might reveal a split key in it.
        var obstacle: Obstacle?
    }

    /// The shard's ID, or `.none` for one that exists only in a forecast.
    var id: ShardID
    /// The shard's load, which gives the proportions of leader cost, follower cost and requests.
    var mix: Load
    var segments: [Segment]
    var moveObstacle: Obstacle?
    /// Whether the last segment, the *tail*, receives writes with ascending keys.
    var hasTail = false

    var cost: Int { segments.reduce(0) { $0 + $1.cost } }

    /// Models a shard as one segment. The caller must have scaled the shard's load to the smoothed load of its group.
    init(_ shard: LoadedShard) {
        id = shard.id
        mix = shard.load
        moveObstacle = shard.moveObstacle
        segments = [
            Segment(cost: shard.load.leader, bytes: shard.bytes, obstacle: shard.splitObstacle)
        ]
    }

    /// Divides the shard into segments at the known split keys. If there are none, the shard is marked indivisible,
    /// unless `isYoung` says that more key samples may yet reveal some.
    mutating func divide(by keys: KeyProfile, isYoung: Bool) {
        let whole = segments[0]
        var lower = KeyProfile.Cut(key: [], loadBelow: 0, bytesBelow: 0)
        segments = (keys.cuts + [.init(key: [], loadBelow: 1_000, bytesBelow: 1_000)]).map { cut in
            let load = max(0, min(1_000, cut.loadBelow) - lower.loadBelow)
            let bytes = max(0, min(1_000, cut.bytesBelow) - lower.bytesBelow)
            defer {
                lower = .init(
                    key: cut.key, loadBelow: lower.loadBelow + load,
                    bytesBelow: lower.bytesBelow + bytes)
            }
            return Segment(
                start: lower.key, cost: whole.cost.scaled(load), bytes: whole.bytes.scaled(bytes))
        }
        let largest = segments.indices.max { segments[$0].cost < segments[$1].cost } ?? 0
        if whole.cost.scaled(keys.hotKeyShare) > segments[largest].cost.scaled(750) {
            segments[largest].obstacle = .hotKey(id, share: keys.hotKeyShare)
        } else if keys.cuts.isEmpty, !isYoung {
            segments[0].obstacle = .indivisible(id)
        }
    }

    /// Divides the model of a shard with ascending writes at `cut`, into a last segment (the tail) with `tailShare`
    /// thousandths of the load, and the rest. `cut` is the last sampled key; the others are useless, because samples of
    /// ascending keys are outdated when they arrive.
    mutating func divide(tailShare: Int, at cut: KeyProfile.Cut?) {
        segments[0].obstacle = .sequentialKeys(id)
        // A tail that has just moved is not cut off again.
        guard let cut, tailShare < 950, moveObstacle == nil else { return }
        let tail = Segment(
            start: cut.key, cost: cost.scaled(tailShare),
            bytes: segments[0].bytes.scaled(1_000 - cut.bytesBelow), obstacle: .sequentialKeys(id))
        segments = [Segment(cost: cost - tail.cost, bytes: segments[0].bytes - tail.bytes), tail]
        hasTail = true
    }

    /// Whether `piece` is a single segment that consists of just a hot key. Its real size is then far below the
    /// estimate from the shard's quantiles.
    func isHotKey(_ piece: Piece) -> Bool {
        guard case .hotKey = segments[piece.range.lowerBound].obstacle else { return false }
        return piece.range.count == 1 && segments.count > 1
    }

    func isTail(_ range: Range<Int>) -> Bool { hasTail && range.lowerBound == 1 }

    var mixWithoutTail: Load {
        hasTail ? Load(leader: mix.leader, follower: 0, requests: mix.requests) : mix
    }

    func load(of piece: Piece) -> Load {
        var load = mix.scaled(piece.cost, of: mix.leader)
        if hasTail { load.follower = piece.range.contains(1) ? mix.follower : 0 }
        return load
    }

    /// Returns the parts of the shard that remain once the key range `piece` has moved away. The lower part keeps the
    /// shard's ID, as in a real split.
    func removing(_ piece: Piece) -> [ShardModel] {
        var rest = self
        if piece.isPartial {
            rest.segments[piece.range.lowerBound].cost -= piece.cost
            rest.segments[piece.range.lowerBound].bytes -= piece.bytes
            return [rest]
        }
        if hasTail { (rest.mix, rest.hasTail) = (mix - load(of: piece), false) }
        var (lower, upper) = (rest, rest)
        lower.segments = Array(segments[..<piece.range.lowerBound])
        upper.segments = Array(segments[piece.range.upperBound...])
        upper.id = .none
        return [lower, upper].filter { $0.cost > 0 }
    }
}

/// A key range of a shard that is a candidate for a move: adjacent `ShardModel` segments, or a part of one segment.
struct Piece: Sendable {
    var group: GroupID
    /// The index of the shard in the list of `ShardModel`s that `ShardCatalog` keeps for `group`.
    var shard: Int
    var range: Range<Int>
    var cost: Int
    var bytes: Int
    var isPartial = false
}
