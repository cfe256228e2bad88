import KVBase

/// Raises the format version of the cluster, one stored step at a time, once all daemons support the next one.
struct FormatUpgrader: Sendable {
    private var isStoring = false
    /// When the format versions were last checked, also as wall clock time in milliseconds since 1970.
    private var lastCheck: (at: Instant, clock: UInt64)?
    /// The stored start of the upgrade's waiting period, and when this controller first saw it.
    private var waitSeen: (since: UInt64, at: Instant)?

    /// When the upgrade finalizes automatically, in Unix milliseconds. Nil unless it is waiting.
    func finalizesAt(_ cluster: ClusterRecords) -> UInt64? {
        cluster.formatUpgrade.since.map {
            $0 - waitLead(cluster) + cluster.upgradeWait.count / 1_000_000
        }
    }

    /// Returns by how many milliseconds the stored start of the waiting period was in the future when this controller
    /// first saw it, or 0. Without this correction, a previous controller whose clock was ahead would delay the upgrade
    /// by that clock's error, which has no bound.
    private func waitLead(_ cluster: ClusterRecords) -> UInt64 {
        guard let seen = waitSeen, seen.since == cluster.formatUpgrade.since, let check = lastCheck
        else {
            return 0
        }
        let watched = (check.at - seen.at).count / 1_000_000
        return seen.since - min(seen.since, check.clock - min(check.clock, watched))
    }

    /// Stores the next step of the upgrade, if the daemons and the waiting period allow one.
    mutating func advance(
        _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        let now = cluster.now
        let clock = cluster.wallClock(now)
        guard outbox.isActive, !isStoring, clock != 0 else { return }
        // A clock that was set does not measure elapsed time.
        let expected = lastCheck.map { $0.clock + (now - $0.at).count / 1_000_000 } ?? clock
        lastCheck = (now, clock)
        let isSet = max(clock, expected) - min(clock, expected) > ClockCheckpoint.stepMax
        if waitSeen?.since != cluster.formatUpgrade.since {
            waitSeen = cluster.formatUpgrade.since.map { ($0, now) }
        }
        let next = (isSet ? cluster.formatUpgrade.interrupted() : cluster.formatUpgrade).next(
            cluster.daemons, after: cluster.upgradeWait,
            isHeld: cluster.isUpgradeHeld,
            clock: isSet ? clock : clock + waitLead(cluster), revision: outbox.revision,
            term: outbox.term)
        if next != cluster.formatUpgrade { store(next, nil, cluster, &outbox) }
    }

    mutating func finish(
        without names: [String], _ request: RequestID, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) throws(DatabaseError) {
        guard !isStoring else {
            throw DatabaseError(.unavailable, "an upgrade step is in progress; retry")
        }
        guard !cluster.otherDaemons.isEmpty else {
            throw DatabaseError(
                .unavailable,
                "this controller has just taken over and has not heard from all daemons yet; "
                    + "retry in a second"
            )
        }
        let next = try cluster.formatUpgrade.finish(
            cluster.daemons, without: names, isHeld: cluster.isUpgradeHeld,
            revision: outbox.revision)
        store(next, request, cluster, &outbox)
    }

    private mutating func store(
        _ next: FormatUpgrade, _ request: RequestID?, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) {
        isStoring = true
        if let text = describe(next, cluster) {
            outbox.decide(text, event: .plain(.upgradeProgress), in: cluster)
        }
        let changes = cluster.formatUpgrade.changes(
            to: next, version: cluster.settings.version)
        outbox.store(MetadataTransaction(changes: changes), then: .formatUpgrade(next, request))
    }

    mutating func didStore(
        _ next: FormatUpgrade, _ request: RequestID?, _ cluster: inout ClusterRecords,
        _ outbox: inout Outbox
    ) {
        isStoring = false
        cluster.formatUpgrade = next
        outbox.emit(.formatVersions)
        if let request { outbox.respond(request, .success(.none)) }
    }

    /// Describes the change from the current upgrade state to `next` for the event log, or returns nil if it needs no
    /// entry.
    private func describe(_ next: FormatUpgrade, _ cluster: ClusterRecords) -> String? {
        let version = (cluster.formatUpgrade.target ?? next.formatVersion).rawValue
        if next.formatVersion != cluster.formatUpgrade.formatVersion {
            return
                "format version \(next.formatVersion.rawValue) is finalized: every daemon supports it"
        }
        if next.closing != nil {
            return
                "format version \(version) is being finalized: older daemons are no longer admitted"
        }
        if cluster.formatUpgrade.closing != nil {
            return "format version \(version) is not finalized: the upgrade is on hold"
        }
        if next.since != nil { return "every daemon supports format version \(version)" }
        guard !cluster.isUpgradeHeld else { return nil }
        return "not every daemon supports format version \(version)"
            + (cluster.formatUpgrade.since == nil ? "" : " any more")
    }
}
