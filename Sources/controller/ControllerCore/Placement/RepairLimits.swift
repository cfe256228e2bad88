// Limits automatic repair when many nodes are down or degraded. A single failed node is replaced.
// Mass failures usually have a shared cause (a rack, a switch, this controller's network) and end
// together, and copying would starve the nodes that still serve.

import ShardCore

/// Limits on automatic actions that remove replicas or move leaders.
struct RepairLimits: Sendable {
    enum Speed: Sendable { case full, oneAtATime, stopped }

    private(set) var speed = Speed.full
    /// Why repair is slowed or stopped, such as `40 % of the nodes are lost`. Empty at full speed.
    private(set) var reason = ""

    /// Stops repair if more than `lostMax` percent of the nodes, disks or zones are lost, and
    /// limits it to one replica at a time above half of that. Nodes in maintenance and full disks
    /// do not count: full disks still serve, and only removing replicas helps them.
    init(_ nodes: some Sequence<NodeStatus>, lostMax: UInt64) {
        var silent = 0
        var degraded = 0
        var count = 0
        var disks = (lost: 0, count: 0)
        // For look-up and counting only.
        var zones: [String: Bool] = [:]
        for node in nodes where !node.isInMaintenance {
            let isLost =
                !node.isLive || node.loopDegradation?.isFading == false
                || node.probation.isReplacementDue
            count += 1
            if !node.isLive { silent += 1 } else if isLost { degraded += 1 }
            if !node.record.zone.isEmpty {
                zones[node.record.zone] = isLost && zones[node.record.zone] ?? true
            }
            guard node.isLive else { continue }
            disks.count += node.disks.count
            disks.lost += node.disks.indices.count { index in
                node.disks[index].state == .failed
                    || index < node.diskDegradations.count
                        && node.diskDegradations[index].map { !$0.isFull && !$0.isFading } == true
            }
        }
        let state = degraded == 0 ? "lost" : silent == 0 ? "ill" : "lost or degraded"
        let lostZones = zones.values.count { $0 }
        limit(silent + degraded, of: count, lostMax) { "\($0) % of the nodes are \(state)" }
        limit(disks.lost, of: disks.count, lostMax) {
            "\($0) % of the disks are slow or failed"
        }
        limit(lostZones, of: zones.count, lostMax) { _ in
            "\(lostZones) of \(zones.count) zones are lost"
        }
    }

    /// Slows repair if `lost` of `count` exceeds half of `lostMax` percent, and stops it above `lostMax`. A single loss
    /// does neither. `words` turns the lost percentage into the reason.
    private mutating func limit(
        _ lost: Int, of count: Int, _ lostMax: UInt64, _ words: (Int) -> String
    ) {
        guard lost > 1, speed != .stopped else { return }
        let share = UInt64(lost) * 200 / UInt64(count)
        guard share > lostMax else { return }
        speed = share > 2 * lostMax ? .stopped : .oneAtATime
        reason = words(lost * 100 / count)
    }
}
