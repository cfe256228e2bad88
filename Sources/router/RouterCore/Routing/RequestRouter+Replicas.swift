// Reads that any replica may answer: which one is asked, and when another one is.
//
// Such a read is exempt from its client's per-key order: it neither waits for other operations nor delays them.

import KVBase
import ShardCore

/// A stale read that was sent to a replica, and how long the router waits for that replica.
struct ReplicaRead {
    var index: UInt32
    /// The serial of the read's operation, which detects that another operation has reused `index`.
    var serial: UInt64
    /// The operation's attempt count when it was sent. If that has changed, it was resent and this entry is obsolete.
    var attempts: UInt8
    var until: Instant
    /// How many more times `until` is extended by `replicaTimeout` before another replica is asked.
    var extensions: Int
}

extension RequestRouter {
    /// Sets the zone whose replicas are preferred for stale reads. An empty string means no preference.
    mutating func setZone(_ zone: String) {
        self.zone = zone
        findNearNodes()
    }

    mutating func findNearNodes() {
        for link in links.indices {
            links[link].isNear = !zone.isEmpty && map.nodes[links[link].node]?.zone == zone
        }
    }

    /// Chooses the replica for a stale read, and returns the index of its open connection in `links`, or
    /// `PendingOperation.none` if there is none. The first attempt prefers the router's zone, and later attempts the
    /// leader, which is never stale. Unresponsive nodes and `former`, the connection of the previous attempt, come
    /// last.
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

    /// Starts the timer after which a stale read is resent to another replica, since a frozen replica is not replaced
    /// as a frozen leader is. After three attempts the timeout grows tenfold, so that replicas that are all slow do not
    /// get the same read over and over.
    mutating func watch(_ index: UInt32, now: Instant) {
        let operation = operations[Int(index)]
        replicaReads.append(
            ReplicaRead(
                index: index, serial: operation.serial, attempts: operation.attempts,
                until: now + tuning.replicaTimeout, extensions: operation.attempts < 3 ? 0 : 9))
    }

    /// Resends the stale reads that have timed out to other replicas.
    mutating func resendStaleReads(now: Instant) {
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
                read.until = now + tuning.replicaTimeout
                replicaReads.append(read)
                continue
            }
            links[Int(operation.link)].isSilent = true
            operations[Int(read.index)].attempts = min(operation.attempts + 1, 16)
            sendAgain(read.index, because: .unavailable, now: now)
        }
    }
}
