// How writes and copies reach replicas whose nodes are away, slow or out of space.
//
// A driver that calls none of this gets followers that never lag, and copies that never stall.

import KVBase
import ShardCore

/// What a running copy has transferred in one interval.
public struct CopyAdvance: Sendable {
    public enum Subject: Hashable, Sendable {
        case replica(ReplicaID, on: NodeID)
        case shard(ShardID, Epoch)
    }

    public let group: GroupID
    public let subject: Subject
    /// The bytes transferred, counted once for each replica that receives them.
    public let bytes: UInt64
}

extension Fleet {
    // MARK: Writes

    /// Returns the percentage of its requests that a group can serve, which slow links and full disks of its leader or
    /// of a majority of its voters reduce. It is 0 without a leader or a reachable majority.
    public func servedPercent(of group: SimulatedGroup) -> UInt64 {
        guard let leader = group.leaderNode else { return 0 }
        let intakes = group.voters.map { intakePercent(of: $0, in: group) }.sorted(by: >)
        return min(nodes[leader].linkPercent, intakes[intakes.count / 2])
    }

    /// Returns whether a voter is reachable, and is at most `entries` log entries behind the leader.
    public func isCurrent(_ voter: Placement, in group: SimulatedGroup, within entries: UInt64)
        -> Bool
    {
        guard let node = locate(voter, of: group.id)?.node else { return false }
        return !nodes[node].isCutOff && group.backlogs[voter.replica, default: 0] <= entries
    }

    /// Simulates clients that send `entries` writes to a group, which appends those that it can serve. A follower with
    /// a slow link falls behind. One with a healthy link also receives up to `catchUp` entries of its backlog.
    public mutating func replicate(_ entries: UInt64, in id: GroupID, catchUp: UInt64) {
        guard let group = groups[id], group.leaderNode != nil else { return }
        let appended = entries * servedPercent(of: group) / 100
        var backlogs: [ReplicaID: UInt64] = [:]
        for voter in group.voters where voter.replica != group.leader {
            let intake = intakePercent(of: voter, in: group)
            let received = entries * intake / 100 + (intake == 100 ? catchUp : 0)
            let due = group.backlogs[voter.replica, default: 0] + appended
            if due > received { backlogs[voter.replica] = due - received }
        }
        groups.update(id) {
            ($0.index, $0.backlogs) = (LogIndex($0.index.rawValue + appended), backlogs)
        }
    }

    private func intakePercent(of member: Placement, in group: SimulatedGroup) -> UInt64 {
        guard let leader = group.leaderNode, let node = locate(member, of: group.id)?.node,
            nodes[node].side == nodes[leader].side
        else { return 0 }
        let disk = nodes[node].latestDisks.dropFirst(Int(member.disk)).first
        return disk?.freeBytes == 0 ? 0 : nodes[node].linkPercent
    }

    // MARK: Copies

    /// The earliest end time of any replica or shard copy that is currently making progress; nil if there is none.
    public var nextCopyEnd: Instant? {
        var ends: [Instant] = []
        for group in groups.elements {
            for learner in group.learners where intakePercent(of: learner.place, in: group) > 0 {
                ends.append(learner.copy.endsAt)
            }
            if !group.imports.isEmpty, servedPercent(of: group) > 0 {
                ends += group.imports.map(\.copy.endsAt)
            }
        }
        return ends.filter { $0 > now }.min()
    }

    /// Returns the bytes that each running copy transfers in the next `time`, and postpones its end by the share of
    /// `time` in which its receiver cannot take data. Call this before `time` passes.
    public mutating func advanceCopies(by time: Nanoseconds) -> [CopyAdvance] {
        var advances: [CopyAdvance] = []
        func advance(_ copy: inout SimulatedCopy, atPercent percent: UInt64) -> UInt64 {
            let before = copy.bytes(now)
            copy.delay(by: Nanoseconds(time.count.share(100 - percent, of: 100)))
            return copy.bytes(now + time) - before
        }
        for var group in groups.elements where !group.learners.isEmpty || !group.imports.isEmpty {
            for index in group.learners.indices where !group.learners[index].copy.isWhole(now) {
                let placement = group.learners[index].place
                let percent = intakePercent(of: placement, in: group)
                advances.append(
                    CopyAdvance(
                        group: group.id, subject: .replica(placement.replica, on: placement.node),
                        bytes: advance(&group.learners[index].copy, atPercent: percent)))
            }
            let percent = servedPercent(of: group)
            for index in group.imports.indices where !group.imports[index].copy.isWhole(now) {
                let shard = group.imports[index].shard
                let bytes = advance(&group.imports[index].copy, atPercent: percent)
                advances.append(
                    CopyAdvance(
                        group: group.id, subject: .shard(shard.id, shard.epoch),
                        bytes: bytes * UInt64(group.voters.count)))
            }
            groups.set(group, for: group.id)
        }
        return advances
    }
}
