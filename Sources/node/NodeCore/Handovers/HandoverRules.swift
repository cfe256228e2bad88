// When a replica may apply the two commands of a handover (docs/internals/migration.md#handovers).
//
// Each depends on another group's replica on the same disk. The two logs are applied independently, also when they are
// replayed after a crash, so each replica waits until its neighbour has come far enough.

import KVBase
import ReplicationCore
import ShardCore

/// A command of a handover, which moves a shard between two groups on the same disks without copying it. Applying the
/// command depends on the other group's replica on the same disk. Each such command has its own log entry.
public enum HandoverStep: Hashable, Sendable {
    /// The target group takes over the shard from the group `source`. The `Shard` has the epoch at which it was fenced
    /// in `source`.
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
    /// The entry's command if it takes over or releases a shard in a move without a copy (`HandoverStep`); otherwise
    /// nil.
    public var handoverCommand: LogCommand? {
        guard kind == .command, let command = LogCommand(first: .shard, in: payload) else {
            return nil
        }
        return HandoverStep(command) == nil ? nil : command
    }
}

/// Whether the source group's replica can hand a fenced shard's records over to the target group's replica on the same
/// disk.
public enum HandoverReadiness: Hashable, Sendable {
    case ready
    /// The source group's replica has not applied the shard's fence yet, but still may.
    case pending
    case impossible
}

extension GroupState {
    /// Returns whether this replica of the source group can hand the shard, fenced at `epoch`, over to the group
    /// `target`: now, later or never. `frozenAt` is the epoch at which the replica's store recorded the shard's records
    /// as frozen, and `isAdvancing` says whether the replica is still applying its log.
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

    /// Returns this group's shards that together cover the key range of `shard`. Returns nil if part of the range is
    /// not covered, or if any of those shards is incomplete, locked by a large commit or of a later epoch. It is called
    /// on a move's source group after an unsafe quorum recovery has lost the fence of `shard`.
    public func completeHolders(of shard: Shard) -> [OwnedShard]? {
        let holders = shards.elements.filter {
            $0.shard.table == shard.table && $0.shard.range.overlaps(shard.range)
        }
        let isComplete =
            holders.allSatisfy { $0.isWhole && !$0.isLocked && $0.shard.epoch <= shard.epoch }
            && shard.range.without(holders.map(\.shard.range)).isEmpty
        return isComplete ? holders : nil
    }

    /// Returns the fenced shards whose records this group would serve again if `command` were applied. Changes nothing.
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

    /// Whether this group has had the shard at an epoch above `epoch`, or has declined it at such an epoch. If this
    /// group is the target of a move that was fenced at `epoch`, it then needs nothing more from the source group's
    /// replica on the same disk.
    public func hasPassed(_ epoch: Epoch, of id: ShardID) -> Bool {
        max(shards[id]?.shard.epoch ?? .none, released[id]?.epoch ?? .none) > epoch
    }
}

/// The timing of retries, leadership transfers and giving up, for a replica that cannot apply a `HandoverStep` until
/// the other group's replica on its disk catches up.
public struct HandoverWait: Sendable {
    /// How long a leader waits to apply a handover command before it transfers leadership. It serves nothing while it
    /// waits, and another replica may be ready.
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

    /// Returns the delay before the next attempt to apply the handover command. It is short during the first second,
    /// since the other group's replica is usually only milliseconds behind.
    public func retryDelay(at now: Instant) -> Nanoseconds {
        .milliseconds(now - since < .seconds(1) ? 5 : 100)
    }

    /// Whether a leader that is still waiting should transfer its leadership now. Returns true once per
    /// `leaderPatience`, and then starts the next interval.
    public mutating func shouldTransferLeadership(at now: Instant) -> Bool {
        guard now >= transferDue else { return false }
        transferDue = now + Self.leaderPatience
        return true
    }

    /// Returns the voter to which a waiting leader should transfer leadership: the voter with the next higher ID,
    /// wrapping around. All are tried in turn, since a leader cannot tell which of them are waiting too.
    public static func successor(of leader: ReplicaID, among voters: [ReplicaID]) -> ReplicaID? {
        voters.filter { $0 > leader }.min() ?? voters.min()
    }

    public mutating func didSeeRecovery(at now: Instant) { recoverySeen = recoverySeen ?? now }

    /// Whether the replica may stop waiting for the regular handover after an unsafe quorum recovery. True once
    /// `patience` has passed since the recovery was seen, by which time every surviving replica has had a turn as
    /// leader.
    public func maySalvage(at now: Instant) -> Bool {
        recoverySeen.map { now - $0 >= Self.patience } ?? false
    }

    /// Whether `entries` include an unsafe quorum recovery, which is recognized as the only change of voters that skips
    /// joint consensus. `applied` is the membership before the first entry.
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
