// A simulated group's true members and leader, whatever the controller believes.

import KVBase
import ShardCore

/// A copy whose bytes arrive at a constant rate.
struct SimulatedCopy: Sendable {
    var begunAt: Instant
    var endsAt: Instant
    var bytes: UInt64

    static let stalled = SimulatedCopy(begunAt: .origin, endsAt: .distantFuture, bytes: 0)

    static func complete(_ bytes: UInt64) -> SimulatedCopy {
        SimulatedCopy(begunAt: .origin, endsAt: .origin, bytes: bytes)
    }

    func isWhole(_ now: Instant) -> Bool { now >= endsAt }

    func bytes(_ now: Instant) -> UInt64 {
        isWhole(now) ? bytes : bytes.share((now - begunAt).count, of: (endsAt - begunAt).count)
    }

    mutating func delay(by time: Nanoseconds) {
        (begunAt, endsAt) = (begunAt + time, endsAt + time)
    }
}

/// A shard that a group has taken over, and whose records are still being copied.
struct ShardCopy: Sendable {
    var shard: Shard
    var copy: SimulatedCopy

    func report(now: Instant) -> CopyReport {
        CopyReport(
            shard: shard.id, epoch: shard.epoch, isWhole: copy.isWhole(now), bytes: copy.bytes(now),
            records: 0, isThrottled: false)
    }
}

public struct SimulatedGroup: Sendable {
    public struct Learner: Sendable {
        public let place: Placement
        var copy: SimulatedCopy

        /// Returns the bytes received so far, or nil unless the learner is receiving a snapshot. A
        /// group without data sends only its log.
        func snapshotBytes(_ now: Instant) -> UInt64? {
            copy.isWhole(now) || copy.bytes == 0 ? nil : copy.bytes(now)
        }

        func report(last: LogIndex, now: Instant) -> MemberReport {
            MemberReport(
                replica: place.replica, role: .learner, match: copy.isWhole(now) ? last : .none,
                snapshotBytes: snapshotBytes(now))
        }
    }

    public let id: GroupID
    public internal(set) var voters: [Placement]
    public internal(set) var learners: [Learner] = []
    /// The term of the latest leader.
    public internal(set) var term = Term.none
    /// The leading replica, or `.none` if the group has no leader.
    public internal(set) var leader = ReplicaID.none
    /// The index of the leader's node, which is running.
    var leaderNode: Int?
    /// The index of the last applied entry.
    public internal(set) var index = LogIndex.none
    var imports: [ShardCopy] = []
    /// The number of entries that each follower lacks; see `Fleet.replicate`. Its iteration order is never used.
    var backlogs: [ReplicaID: UInt64] = [:]

    init(_ id: GroupID, voters: [Placement]) {
        self.id = id
        self.voters = voters
    }

    var members: [Placement] { voters + learners.map(\.place) }

    /// The sequencer of the last applied entry.
    var sequencer: Sequencer { Sequencer(time: index.rawValue, counter: 0, node: NodeID(1)) }

    mutating func append() { index = index.next() }

    func lastIndex(of replica: ReplicaID) -> LogIndex {
        LogIndex(index.rawValue - backlogs[replica, default: 0])
    }

    func isVoter(_ replica: ReplicaID) -> Bool { voters.contains { $0.replica == replica } }

    func requireNonVoter(_ replica: ReplicaID) throws(DatabaseError) {
        if isVoter(replica) { throw DatabaseError(.refused, "replica \(replica) is a voter") }
    }

    func learner(_ replica: ReplicaID) -> Learner? {
        learners.first { $0.place.replica == replica }
    }

    /// Returns whether the replica has the group's data: it is a voter, or a learner whose copy is complete.
    func hasData(_ replica: ReplicaID, now: Instant) -> Bool {
        isVoter(replica) || learner(replica)?.copy.isWhole(now) == true
    }

    func isImporting(_ shard: Shard) -> Bool {
        imports.contains { $0.shard.id == shard.id && $0.shard.epoch == shard.epoch }
    }

    mutating func startImport(of shard: Shard, _ copy: SimulatedCopy) {
        imports.removeAll { $0.shard.id == shard.id }
        imports.append(ShardCopy(shard: shard, copy: copy))
    }
}

/// A period in which a group was unavailable.
public struct SimulatedOutage: Hashable, Sendable {
    public var group: GroupID
    public var from: Instant
    /// When the outage ended, or nil while it lasts.
    public var to: Instant?
}
