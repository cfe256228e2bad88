// Which format version the cluster writes, and how it upgrades to newer ones.

import KVBase
import ShardCore

extension Controller {
    /// A clock that deviates from elapsed time by more milliseconds than this has been set.
    static let clockStepMax: UInt64 = 60_000

    /// The finalized format version. No record of a higher version is stored.
    public var formatVersion: FormatVersion { formatUpgrade.formatVersion }

    /// Refuses a request below `version`. `features` is a plural, such as "quotas".
    func requireFormatVersion(_ version: FormatVersion, for features: String) throws(DatabaseError)
    {
        guard formatVersion < version else { return }
        throw DatabaseError(
            .refused,
            "\(features) need format version \(version.rawValue), but the cluster is at "
                + "\(formatVersion.rawValue): see kvctl upgrade status")
    }

    /// Whether an operator holds the upgrade, even if that setting is not durable yet.
    public var isUpgradeHeld: Bool { configured[.upgradeHold] != 0 }

    /// How long all daemons must support the next format version before it is finalized.
    public var upgradeWait: Nanoseconds { runtime.time(.upgradeAfter) }

    /// When the upgrade finalizes automatically, in Unix milliseconds. Nil unless it is waiting.
    public var finalizesAt: UInt64? {
        formatUpgrade.since.map { $0 - upgradeWaitLead + upgradeWait.count / 1_000_000 }
    }

    /// How many milliseconds the stored start of the waiting period lies after this controller first saw it. A
    /// predecessor whose clock was ahead would otherwise delay the upgrade by its error, which has no bound.
    private var upgradeWaitLead: UInt64 {
        guard let seen = upgradeWaitSeen, seen.since == formatUpgrade.since, let look = levelsSeen
        else {
            return 0
        }
        let watched = (look.at - seen.at).count / 1_000_000
        return seen.since - min(seen.since, look.clock - min(look.clock, watched))
    }

    /// All daemons that must support a format before it is written, in upgrade order.
    public var daemons: [FormatUpgrade.Daemon] {
        otherDaemons.filter { $0.kind == .controller }
            + nodes.elements.filter { !$0.isSuperseded }.map { node in
                FormatUpgrade.Daemon(
                    kind: .node, name: node.record.name, version: node.version,
                    formatVersions: node.formatVersions, isUp: node.isLive, marked: node.marked,
                    replicas: node.groups.count,
                    isIrreplaceable: !node.groups.isEmpty && node.groups.allSatisfy(hasLostMajority)
                )
            } + otherDaemons.filter { $0.kind == .router }
    }

    /// Whether most of the group's nodes are down. Only a quorum recovery helps then, and that
    /// needs the next format version.
    func hasLostMajority(_ id: GroupID) -> Bool {
        guard let group = groups[id], !group.hasLeader else { return false }
        let placements = group.record.placements
        return placements.count { nodes[$0.node]?.health != .down } <= placements.count / 2
    }

    /// Records the other daemons, and checks whether the format version can be raised.
    mutating func observe(
        _ others: [FormatUpgrade.Daemon], now: Instant, into effects: inout ControllerEffects
    ) {
        otherDaemons = others
        if isActive { tellDaemons(others, now: now, into: &effects) }
        let clock = wallClock(now)
        guard isActive, !isUpgradePending, clock != 0 else { return }
        // A clock that was set does not measure elapsed time.
        let expected = levelsSeen.map { $0.clock + (now - $0.at).count / 1_000_000 } ?? clock
        levelsSeen = (now, clock)
        let isSet = max(clock, expected) - min(clock, expected) > Self.clockStepMax
        if upgradeWaitSeen?.since != formatUpgrade.since {
            upgradeWaitSeen = formatUpgrade.since.map { ($0, now) }
        }
        let next = (isSet ? formatUpgrade.interrupted() : formatUpgrade).next(
            daemons, after: upgradeWait, isHeld: isUpgradeHeld && !initialUpgradeDefersHold,
            clock: isSet ? clock : clock + upgradeWaitLead, revision: revision, term: term)
        if next != formatUpgrade { store(next, nil, now: now, into: &effects) }
    }

    mutating func finishUpgrade(
        without names: [String], _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        guard !isUpgradePending else {
            throw DatabaseError(.unavailable, "an upgrade step is in progress; retry")
        }
        guard !otherDaemons.isEmpty else {
            throw DatabaseError(
                .unavailable,
                "this controller has just taken over and has not heard from all daemons yet; "
                    + "retry in a second"
            )
        }
        let next = try formatUpgrade.finish(
            daemons, without: names, isHeld: isUpgradeHeld, revision: revision)
        store(next, request, now: now, into: &effects)
    }

    private mutating func store(
        _ next: FormatUpgrade, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        isUpgradePending = true
        if let text = words(for: next) {
            decide(text, event: .plain(.upgradeProgress), now: now, into: &effects)
        }
        var transaction = MetadataTransaction()
        transaction.changes = formatUpgrade.changes(to: next, version: settings.version)
        store(transaction, then: .formatUpgrade(next, request), into: &effects)
    }

    mutating func formatUpgradeStored(
        _ next: FormatUpgrade, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        isUpgradePending = false
        formatUpgrade = next
        effects.append(.formatVersions)
        if let request { outbox.respond(request, .success(.none)) }
    }

    /// Describes the change for the decision log.
    private func words(for next: FormatUpgrade) -> String? {
        let level = (formatUpgrade.target ?? next.formatVersion).rawValue
        if next.formatVersion != formatUpgrade.formatVersion {
            return
                "format version \(next.formatVersion.rawValue) is finalized: every daemon supports it"
        }
        if next.closing != nil {
            return
                "format version \(level) is being finalized: older daemons are no longer admitted"
        }
        if formatUpgrade.closing != nil {
            return "format version \(level) is not finalized: the upgrade is on hold"
        }
        if next.since != nil { return "every daemon supports format version \(level)" }
        guard !isUpgradeHeld else { return nil }
        return "not every daemon supports format version \(level)"
            + (formatUpgrade.since == nil ? "" : " any more")
    }
}
