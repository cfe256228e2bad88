import KVBase
import ShardCore

/// A plan to replace or add one replica of a group, with the node and disk that receive the new replica.
public struct Replacement: Sendable {
    public var group: GroupID
    /// The replica that is replaced, or `.nowhere` if one is added.
    public var old: Placement
    public var node: NodeID
    public var disk: UInt8
    public var isSpare: Bool
    /// The size of the group's records, as last measured or estimated.
    public var bytes: UInt64
    /// The free space of the chosen disk, or nil if it was not reported.
    public var freeBytes: UInt64?
    /// The nodes that were rejected as targets for the new replica, and why.
    public var skipped: [(node: NodeID, reason: String)]

    public var isAddition: Bool { old == .nowhere }
    var new: Placement { Placement(replica: .none, node: node, disk: disk) }
}

extension ClusterRecords {
    /// Returns all nodes as placement candidates, counting the copies in progress to them.
    func placer(now: Instant) -> ReplicaPlacer {
        // All for look-up only.
        let failed = nodesWithFailedCopies(now: now)
        let broken = Dictionary(grouping: brokenLinks(now: now), by: \.to.id)
        let lagging = Dictionary(grouping: lagging, by: \.node)
        let retired = Dictionary(grouping: pendingDeletions.retired.elements, by: \.node)
        let sites = nodes.elements.map { node in
            let id = node.record.id
            let lag = lagging[id]?.first
            let objection =
                node.objection(now: now) ?? lag.map { "its replica of group \($0.group) lags" }
            return ReplicaPlacer.Site(
                node: id, zone: node.record.zone, host: node.location.host,
                weight: node.weight,
                isSpare: node.record.isSpare,
                objection: objection,
                isLastResort: objection != nil && node.firmObjection(now: now) == nil,
                isSlow: node.isSlow || lag != nil,
                isReplacementDue: node.probation.isReplacementDue,
                hasFailedCopy: failed.contains(id),
                unreachedBy: broken[id]?.compactMap { nodes.id(on: $0.from) } ?? [],
                former: retired[id]?.map(\.group) ?? [],
                disks: (0..<Int(node.record.diskCount)).map { index in
                    guard index < node.disks.count else { return ReplicaPlacer.Disk() }
                    let disk = node.disks[index]
                    return ReplicaPlacer.Disk(
                        isHealthy: disk.state == .healthy || disk.state == .slow,
                        isSlow: disk.state == .slow
                            || node.degradation(onDisk: UInt8(index)) != nil,
                        freeBytes: disk.freeBytes,
                        totalBytes: disk.totalBytes, fileSystem: disk.fileSystem)
                })
        }
        var placer = ReplicaPlacer(sites, reservedPercent: runtime[.disksReserved])
        for group in groups.elements.map(\.stored) + groups.planned {
            placer.reserve(group: group.group.placements)
            for placement in group.others { placer.reserve(extra: placement) }
        }
        for status in operations.open where !status.isProposed {
            let record = status.record
            if record.kind.bringsReplica {
                let isComing = record.step != .swapping && record.step != .retracting
                let bytes = isComing ? bytesToCopy(of: record.group) : 0
                placer.reserve(
                    status.destination ?? record.new,
                    bytes: bytes - min(bytes, status.copied.bytes), isReceiving: true)
            } else if let work = record.work, work.moving != .none, !work.isReversed,
                !work.isHandover,
                [.forming, .splitting, .switching, .copying].contains(record.step)
            {
                let bytes = work.bytes - min(work.bytes, status.copied.bytes)
                for placement in groups[work.target]?.record.placements ?? [] {
                    placer.expect(bytes, at: placement)
                }
            }
        }
        return placer
    }

    /// Returns the targets that replacements have given up on, while those run and for `rebalance.quiet` afterwards.
    private func nodesWithFailedCopies(now: Instant) -> Set<NodeID> {
        let quiet = runtime.time(.rebalanceQuiet)
        var failed: Set<NodeID> = []
        for status in operations.elements where !status.record.avoided.isEmpty {
            if status.record.isFinished, isPast(status.record.changedAt, by: quiet, now: now) {
                continue
            }
            failed.formUnion(status.record.avoided)
        }
        return failed
    }
}
