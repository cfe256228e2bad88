/// What the requests to a group or shard cost, in estimated CPU microseconds per second.
public struct Load: Hashable, Sendable {
    public static let zero = Load(leader: 0, follower: 0, requests: 0)

    public var leader: Int
    /// The cost on each follower or, in a leaderless group, on each member.
    public var follower: Int
    /// The number of requests per second.
    public var requests: Int

    public init(leader: Int, follower: Int, requests: Int) {
        self.leader = leader
        self.follower = follower
        self.requests = requests
    }

    /// The share of the leader's cost that is due to writes, in thousandths. It is derived from `follower`: a follower
    /// does three fifths of a leader's work for a write, and none for a read.
    public var writeShare: Int { min(1_000, follower.scaled(5_000, of: 3 * leader)) }

    static func + (a: Load, b: Load) -> Load {
        Load(
            leader: a.leader + b.leader, follower: a.follower + b.follower,
            requests: a.requests + b.requests)
    }

    /// Subtracts `b` from `a` field by field, clamping each result at zero.
    static func - (a: Load, b: Load) -> Load {
        Load(
            leader: max(0, a.leader - b.leader), follower: max(0, a.follower - b.follower),
            requests: max(0, a.requests - b.requests))
    }

    func scaled(_ part: Int, of whole: Int = 1_000) -> Load {
        Load(
            leader: leader.scaled(part, of: whole), follower: follower.scaled(part, of: whole),
            requests: requests.scaled(part, of: whole))
    }
}

extension Int {
    /// Multiplies by `part / whole`, by default in thousandths, without overflow. Returns 0 if `whole` is 0.
    func scaled(_ part: Int, of whole: Int = 1_000) -> Int {
        guard whole != 0 else { return 0 }
        let (product, overflows) = multipliedReportingOverflow(by: part)
        return overflows
            ? Int(clamping: Int128(self) * Int128(part) / Int128(whole)) : product / whole
    }
}
