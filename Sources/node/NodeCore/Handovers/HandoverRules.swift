// When a replica may apply the two commands of a handover (docs/internals/migration.md#handovers).
//
// Each depends on another group's replica on the same disk. The two logs are applied independently, also when they are
// replayed after a crash, so each replica waits until its neighbour has come far enough.

import KVBase
import ReplicationCore
import ShardCore

/// A handover command whose effect depends on the other group's replica on the same disk. It has its own log entry.
public enum HandoverStep: Hashable, Sendable {
    /// The target group takes over the shard, given with the epoch at which `source` was fenced.
    case takeOver(Shard, source: GroupID)
    case release(ShardID)

    public init?(_ command: LogCommand) {
        switch command {
        case .shard(.takeOver(var shard, _, let source, _)):
            shard.epoch = Epoch(max(shard.epoch.rawValue, 1) - 1)
            self = .takeOver(shard, source: source)
        case .shard(.releaseHandedOver(let shard, _)): self = .release(shard)
        default: return nil
        }
    }
}

extension LogEntry {
    /// The entry's command, if it is a `HandoverStep`.
    public var handoverCommand: LogCommand? {
        guard kind == .command, let command = LogCommand(first: .shard, in: payload) else {
            return nil
        }
        return HandoverStep(command) == nil ? nil : command
    }
}

/// Whether the source's replica on a disk can give the records of a fenced shard to the target's replica there.
public enum HandoverReadiness: Hashable, Sendable {
    case ready
    /// The source's replica has yet to apply the fence.
    case pending
    case impossible
}

extension GroupState {
    /// Whether this source replica can hand the shard over to `target`. `frozenAt` is the epoch at which its store
    /// recorded the shard's records as frozen, and `isAdvancing` says whether the replica is following its log.
    public func readiness(
        toGive id: ShardID, at epoch: Epoch, to target: GroupID, frozenAt: Epoch?, isAdvancing: Bool
    ) -> HandoverReadiness {
        if let held = shards[id], held.shard.epoch == epoch,
            case .fenced(let group, _, let isWhole) = held.phase
        {
            return group == target && isWhole && frozenAt == epoch ? .ready : .impossible
        }
        let hasPassed = hasPassed(epoch, of: id) || (released[id]?.epoch ?? .none) >= epoch
        return isAdvancing && !hasPassed ? .pending : .impossible
    }

    /// Returns this group's shards that together have all keys of `shard`, or nil if some are missing, incomplete, locked
    /// by a large commit or of a later epoch. It is called on the source after an unsafe quorum recovery has lost the
    /// fence of `shard`.
    public func completeHolders(of shard: Shard) -> [OwnedShard]? {
        let holders = shards.elements.filter {
            $0.shard.table == shard.table && $0.shard.range.overlaps(shard.range)
        }
        let isComplete =
            holders.allSatisfy { $0.isWhole && !$0.isLocked && $0.shard.epoch <= shard.epoch }
            && shard.range.without(holders.map(\.shard.range)).isEmpty
        return isComplete ? holders : nil
    }

    /// The fenced shards whose records the command would serve again.
    public func shards(unfencedBy command: LogCommand) -> [OwnedShard] {
        guard case .shard(let command) = command else { return [] }
        switch command {
        case .activate, .adopt: break
        default: return []
        }
        var after = self
        guard (try? after.apply(.shard(command), sequencer: .zero)) != nil else { return [] }
        return shards.elements.filter { old in
            old.isFenced
                && after.shards.elements.contains {
                    !$0.isFenced && $0.shard.table == old.shard.table
                        && $0.shard.range.overlaps(old.shard.range)
                }
        }
    }

    /// Whether the group has had the shard above this epoch, or has declined it. The target of a move that was fenced
    /// at `epoch` then needs nothing more from the source's replica on its disk.
    public func hasPassed(_ epoch: Epoch, of id: ShardID) -> Bool {
        max(shards[id]?.shard.epoch ?? .none, released[id]?.epoch ?? .none) > epoch
    }
}

/// What a replica does while it cannot apply a `HandoverStep`.
public struct HandoverWait: Sendable {
    /// A leader that has waited this long transfers leadership: it serves nothing, and another replica may be ready.
    static let leaderPatience = Nanoseconds.seconds(2)
    /// How long to wait for the other group's replica on this disk before assuming that it will not catch up.
    public static let patience = Nanoseconds.seconds(30)

    private let since: Instant
    private var transferDue: Instant
    private var recoverySeen: Instant?

    public init(since: Instant) {
        self.since = since
        transferDue = since + Self.leaderPatience
    }

    public func isOverdue(at now: Instant) -> Bool { now - since >= Self.patience }

    /// The delay until the next attempt. It starts short, since the other replica is usually only milliseconds behind.
    public func retryDelay(at now: Instant) -> Nanoseconds {
        .milliseconds(now - since < .seconds(1) ? 5 : 100)
    }

    /// Whether a waiting leader should pass its leadership on now. It returns true at intervals.
    public mutating func shouldTransferLeadership(at now: Instant) -> Bool {
        guard now >= transferDue else { return false }
        transferDue = now + Self.leaderPatience
        return true
    }

    /// The voter with the next higher ID, wrapping around. All are tried in turn, since a leader cannot tell which ones
    /// wait.
    public static func successor(of leader: ReplicaID, among voters: [ReplicaID]) -> ReplicaID? {
        voters.filter { $0 > leader }.min() ?? voters.min()
    }

    public mutating func didSeeRecovery(at now: Instant) { recoverySeen = recoverySeen ?? now }

    /// Whether `patience` has passed since an unsafe quorum recovery was seen, so that every survivor has tried as
    /// leader.
    public func maySalvage(at now: Instant) -> Bool {
        recoverySeen.map { now - $0 >= Self.patience } ?? false
    }

    /// Whether `entries` include an unsafe quorum recovery, the only change of voters that skips joint consensus.
    public static func includesRecovery(_ entries: [LogEntry], after applied: Membership) -> Bool {
        var previous = applied
        for entry in entries where entry.kind == .membership {
            guard let next = try? Membership.decode(entry.payload) else { return false }
            if !next.isJoint, next.voters != previous.voters { return true }
            previous = next
        }
        return false
    }
}
