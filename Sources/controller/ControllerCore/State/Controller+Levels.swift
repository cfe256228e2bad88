// Which format version the cluster writes, and how it upgrades to newer ones.

import KVBase
import ShardCore

extension Controller {
    /// A clock that deviates from elapsed time by more milliseconds than this has been set.
    static let clockStepMax: UInt64 = 60_000

    /// The finalized format version. No record of a higher version is stored.
    public var level: FormatVersion { rise.level }

    /// Refuses a request below `version`. `features` is a plural, such as "quotas".
    func requireFormatVersion(_ version: FormatVersion, for features: String) throws(DatabaseError)
    {
        guard level < version else { return }
        throw DatabaseError(
            .refused,
            "\(features) need format version \(version.rawValue), but the cluster is at "
                + "\(level.rawValue): see kvctl upgrade status")
    }

    /// Whether an operator holds the upgrade, even if that setting is not durable yet.
    public var isRiseHeld: Bool { configured[.upgradeHold] != 0 }

    /// How long all daemons must support the next format version before it is finalized.
    public var upgradeWait: Nanoseconds { runtime.time(.upgradeAfter) }

    /// When the upgrade finalizes automatically, in Unix milliseconds. Nil unless it is waiting.
    public var risesAt: UInt64? {
        rise.since.map { $0 - upgradeWaitLead + upgradeWait.count / 1_000_000 }
    }

    /// How many milliseconds the stored start of the waiting period lies after this controller first saw it. A
    /// predecessor whose clock was ahead would otherwise delay the upgrade by its error, which has no bound.
    private var upgradeWaitLead: UInt64 {
        guard let seen = upgradeWaitSeen, seen.since == rise.since, let look = levelsSeen else {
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
                    levels: node.levels, isUp: node.isLive, marked: node.marked,
                    replicas: node.groups.count,
                    isIrreplaceable: !node.groups.isEmpty && node.groups.allSatisfy(hasLostMajority)
                )
            } + otherDaemons.filter { $0.kind == .router }
    }

    /// Whether most of the group's nodes are down. Only a quorum recovery helps then, and that
    /// needs the next format version.
    func hasLostMajority(_ id: GroupID) -> Bool {
        guard let group = groups[id], !group.hasLeader else { return false }
        let places = group.record.placements
        return places.count { nodes[$0.node]?.health != .down } <= places.count / 2
    }

    /// Records the other daemons, and checks whether the format version can be raised.
    mutating func observe(
        _ others: [FormatUpgrade.Daemon], now: Instant, into effects: inout ControllerEffects
    ) {
        otherDaemons = others
        if isActing { tellDaemons(others, now: now, into: &effects) }
        let clock = wallClock(now)
        guard isActing, !isRiseOnItsWay, clock != 0 else { return }
        // A clock that was set does not measure elapsed time.
        let expected = levelsSeen.map { $0.clock + (now - $0.at).count / 1_000_000 } ?? clock
        levelsSeen = (now, clock)
        let isSet = max(clock, expected) - min(clock, expected) > Self.clockStepMax
        if upgradeWaitSeen?.since != rise.since { upgradeWaitSeen = rise.since.map { ($0, now) } }
        // Held before its security is stored, a new cluster would pass for one that was founded open.
        let mustGoOn = rise.isFounding && level < .authentication && desk.founded != nil
        let next = (isSet ? rise.interrupted() : rise).next(
            daemons, after: upgradeWait, isHeld: isRiseHeld && !mustGoOn,
            clock: isSet ? clock : clock + upgradeWaitLead, revision: revision, term: term)
        if next != rise { store(next, nil, now: now, into: &effects) }
    }

    mutating func finishUpgrade(
        without names: [String], _ request: RequestID, now: Instant,
        into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        guard !isRiseOnItsWay else {
            throw DatabaseError(.unavailable, "an upgrade step is in progress; retry")
        }
        guard !otherDaemons.isEmpty else {
            throw DatabaseError(
                .unavailable,
                "this controller has just taken over and has not heard from all daemons yet; "
                    + "retry in a second"
            )
        }
        let next = try rise.finish(
            daemons, without: names, isHeld: isRiseHeld, revision: revision)
        store(next, request, now: now, into: &effects)
    }

    private mutating func store(
        _ next: FormatUpgrade, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        isRiseOnItsWay = true
        if let text = words(for: next) {
            decide(text, event: .plain(.upgradeProgress), now: now, into: &effects)
        }
        var transaction = MetadataTransaction()
        transaction.changes = rise.changes(to: next, version: settings.version)
        if next.level >= .authentication, level < .authentication {
            transaction.changes += foundSecurity()
        }
        store(transaction, then: .levelRise(next, request), into: &effects)
    }

    mutating func formatUpgradeStored(
        _ next: FormatUpgrade, _ request: RequestID?, now: Instant,
        into effects: inout ControllerEffects
    ) {
        isRiseOnItsWay = false
        // Nothing else of the security state can be stored below its format version.
        let isFounded = level < .authentication && !desk.storing.isEmpty
        rise = next
        effects.append(.levels)
        if isFounded { securityStored(now: now, into: &effects) }
        pumpSecurity(now: now, into: &effects)
        if let request { outbox.answer(request, .success(.none)) }
    }

    /// Describes the change for the decision log.
    private func words(for next: FormatUpgrade) -> String? {
        let level = (rise.target ?? next.level).rawValue
        if next.level != rise.level {
            return "format version \(next.level.rawValue) is finalized: every daemon supports it"
        }
        if next.closing != nil {
            return
                "format version \(level) is being finalized: older daemons are no longer admitted"
        }
        if rise.closing != nil {
            return "format version \(level) is not finalized: the upgrade is on hold"
        }
        if next.since != nil { return "every daemon supports format version \(level)" }
        guard !isRiseHeld else { return nil }
        return "not every daemon supports format version \(level)"
            + (rise.since == nil ? "" : " any more")
    }
}
