import KVBase

/// Estimates disk growth. Free space jumps with every copy and compaction, so it is no measure of
/// growth. The growth of a disk is that of the records in its groups, plus that of other programs'
/// files.
struct SpaceMonitor: Sendable {
    /// Smaller disks are ignored, because their log and reserves outweigh what moves could achieve.
    private static let diskBytesMin = 4 << 30
    /// The copy rate in bytes per second that is assumed until a copy has been timed.
    private static let usualCopyRate = 64 << 20
    /// For this long after records were moved away or deleted, their space counts as free when judging whether a volume
    /// is about to fill.
    private static let releaseTime = Nanoseconds.seconds(60)
    /// The period over which growth is forecast (10 hours) to rank moves by the space that they free.
    private static let outlook = Nanoseconds.seconds(36_000)

    private struct GroupHistory: Sendable {
        var last: SpaceReport.Group
        var trend = Trend()
    }

    private struct VolumeHistory: Sendable {
        var foreignBytes: Int
        var foreign = Trend()
        /// The measured size of the records on the volume, in bytes.
        var records: Int
        /// The bytes by which the node's files on the volume exceed the size of its records. `usualOverhead` is this
        /// value from before records were moved away or deleted.
        var overhead: Int
        var usualOverhead: Int
        /// The bytes of records that were moved away or deleted, and whose space has been neither freed nor reused.
        var departed = 0
        var departedAt = Instant.origin
        var crowdedSince: Instant?

        mutating func observe(records: Int, dataBytes: Int, now: Instant) {
            if departed == 0 { usualOverhead = overhead }
            if records < self.records {
                (departed, departedAt) = (departed + self.records - records, now)
            }
            (self.records, overhead) = (records, dataBytes - records)
            departed = min(departed, max(0, overhead - usualOverhead))
        }
    }

    private(set) var map = SpaceMap()
    private var observedAt: Instant?
    private var reports = 0
    // Both for look-up only. A volume goes by its first disk.
    private var groups: [GroupID: GroupHistory] = [:]
    private var volumes: [SpaceReport.DiskID: VolumeHistory] = [:]

    mutating func observe(_ report: SpaceReport, now: Instant) {
        let elapsed = now - (observedAt ?? now)
        (observedAt, reports) = (now, reports + 1)
        let leadTime = Self.leadTime(report)
        var map = SpaceMap(
            report.disks.filter { $0.totalBytes >= Self.diskBytesMin }, turn: reports)
        for group in report.groups {
            let trend = follow(group, over: elapsed)
            map.add(group, Self.footprint(group.bytes, trend, leadTime))
        }
        if groups.count > report.groups.count { groups = groups.filter { map.holds($0.key) } }
        map.updateVolumes { volume in
            follow(&volume, over: elapsed, leadTime: leadTime, sustain: report.sustain, now: now)
        }
        if volumes.count > map.volumes.count {
            volumes = volumes.filter { map.volume(of: $0.key) != nil }
        }
        self.map = map
    }

    /// Returns the lead time: how long before a disk is full its data must start to move. The replicas of a group fill
    /// their disks together and move one after another, so this allows for four copies of the largest group, and ten
    /// minutes of waiting.
    private static func leadTime(_ report: SpaceReport) -> Nanoseconds {
        let largest = report.groups.lazy.map(\.bytes).max() ?? 0
        let copy = largest / max(1, report.copyRate ?? usualCopyRate)
        return min(outlook, .seconds(UInt64(600 + 4 * min(copy, 86_400))))
    }

    private static func footprint(_ bytes: Int, _ trend: Trend, _ leadTime: Nanoseconds)
        -> Footprint
    {
        Footprint(
            bytes: bytes, growth: trend.growth(within: leadTime),
            outlook: trend.growth(within: outlook), bytesPerHour: trend.bytesPerHour,
            steadyGrowth: trend.steady.growth(within: leadTime))
    }

    private mutating func follow(_ group: SpaceReport.Group, over elapsed: Nanoseconds) -> Trend {
        // Taken out, so that its samples are not copied on write.
        guard var history = groups.removeValue(forKey: group.id) else {
            groups[group.id] = GroupHistory(last: group)
            return Trend()
        }
        let (last, change) = (history.last, group.bytes - history.last.bytes)
        if !group.isExchanging, !last.isExchanging, group.shardCount == last.shardCount {
            history.trend.add(change, over: elapsed)
        } else if -change > last.bytes / 8 {
            // The growth may have left with the shard.
            history.trend = Trend()
        }
        history.last = group
        groups[group.id] = history
        return history.trend
    }

    private mutating func follow(
        _ volume: inout Volume, over elapsed: Nanoseconds, leadTime: Nanoseconds,
        sustain: Nanoseconds, now: Instant
    ) {
        let foreignBytes = volume.total - volume.reportedFree - volume.dataBytes
        let overhead = volume.dataBytes - volume.countedBytes
        let known = volumes.removeValue(forKey: volume.id)
        var history =
            known
            ?? VolumeHistory(
                foreignBytes: foreignBytes, records: volume.countedBytes, overhead: overhead,
                usualOverhead: overhead)
        if known != nil { history.foreign.add(foreignBytes - history.foreignBytes, over: elapsed) }
        history.foreignBytes = foreignBytes
        history.observe(records: volume.countedBytes, dataBytes: volume.dataBytes, now: now)
        volume.departed = history.departed
        volume.isReleasing = now - history.departedAt < Self.releaseTime
        // Other programs often write in short bursts, which are no reason to move data while there is room.
        let foreign = volume.isNearlyFull ? history.foreign : history.foreign.steady
        volume.foreign = Self.footprint(0, foreign, leadTime)
        history.crowdedSince = volume.isCrowded ? history.crowdedSince ?? now : nil
        volume.staysCrowded = history.crowdedSince.map { now - $0 >= sustain } ?? false
        volumes[volume.id] = history
    }
}
