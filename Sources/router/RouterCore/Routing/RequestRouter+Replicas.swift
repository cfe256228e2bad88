// Reads that any replica may answer: which one is asked, and when another one is.
//
// Such a read has no place among the operations of its client: it neither waits for those of its key nor holds them up.

import KVBase
import ShardCore

/// A stale read that was sent to a replica, and how long the router waits for that replica.
struct ReplicaRead {
    var index: UInt32
    /// Another operation may have the index by then.
    var serial: UInt64
    /// It may be with another replica by then.
    var attempts: UInt8
    var until: Instant
    /// How many more times the wait may be extended by the same duration.
    var extensions: Int
}

extension RequestRouter {
    /// Nodes of this zone are nearer than others; none is when it is empty.
    mutating func setZone(_ zone: String) {
        self.zone = zone
        findNearNodes()
    }

    mutating func findNearNodes() {
        for link in links.indices {
            links[link].isNear = !zone.isEmpty && map.nodes[links[link].node]?.zone == zone
        }
    }

    /// The open link to the replica that is asked next, `PendingOperation.none` when there is none. First one that is
    /// near; then the leader, which has all there is; then the others in turn. `former`: the one that was asked last.
    func replicaLink(
        of group: GroupID, attempt: UInt8, serial: UInt64,
        after former: UInt32 = PendingOperation.none
    ) -> UInt32 {
        let placements = map.groups[group]?.placements ?? []
        let leader = openLink(to: group)
        guard !placements.isEmpty else { return leader }
        var best = PendingOperation.none
        var bestRank = Int.max
        // Equal ones take turns.
        let start = Int((serial &+ UInt64(attempt)) % UInt64(placements.count))
        for offset in placements.indices {
            let node = placements[(start + offset) % placements.count].node
            guard let link = linkIndex(of: node), links[Int(link)].isOpen else { continue }
            let isPreferred =
                attempt == 0 ? links[Int(link)].isNear : link == leader
            let rank =
                (link == former ? 4 : 0) + (links[Int(link)].isSilent ? 2 : 0)
                + (isPreferred ? 0 : 1)
            if rank < bestRank { (best, bestRank) = (link, rank) }
        }
        return best
    }

    /// The operation was sent to a replica that may be frozen. Unlike a leader, it would not be replaced.
    /// Where all are slow they are not given the same work again and again.
    mutating func watch(_ index: UInt32, now: Instant) {
        let operation = operations[Int(index)]
        replicaReads.append(
            ReplicaRead(
                index: index, serial: operation.serial, attempts: operation.attempts,
                until: now + tuning.replicaPatience, extensions: operation.attempts < 3 ? 0 : 9))
    }

    /// Asks other replicas for what was not answered in time.
    mutating func askOthers(now: Instant) {
        let due = replicaReads.prefix { $0.until <= now }
        guard !due.isEmpty else { return }
        let overdue = Array(due)
        replicaReads.removeFirst(overdue.count)
        for var read in overdue {
            let operation = operations[Int(read.index)]
            guard operation.serial == read.serial, operation.state == .sent,
                operation.attempts == read.attempts
            else { continue }
            guard read.extensions == 0 else {
                read.extensions -= 1
                read.until = now + tuning.replicaPatience
                replicaReads.append(read)
                continue
            }
            links[Int(operation.link)].isSilent = true
            operations[Int(read.index)].attempts = min(operation.attempts + 1, 16)
            sendAgain(read.index, because: .unavailable, now: now)
        }
    }
}
