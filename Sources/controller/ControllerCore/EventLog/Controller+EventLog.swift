// Logs observed events alongside decisions: leader changes, daemons joining and leaving, and
// conditions that need an operator's attention.

import KVBase
import ShardCore

/// Events that are logged only once they are stable.
struct EventDebouncer: Sendable {
    var leaders = LeaderChanges()
    var daemons = DaemonChanges()
    var findings: FindingChanges
    var alerts: AlertChanges

    /// `decisions` is the log that earlier controllers left.
    init(_ decisions: [Decision]) {
        findings = FindingChanges(decisions)
        alerts = AlertChanges(decisions)
    }
}

extension Controller {
    /// Daemons reconnect to a newly active controller within this time.
    private static let settling = Nanoseconds.seconds(10)
    /// The most names that one log entry lists.
    private static let namesMax = 8

    // MARK: Leaders

    /// Records that a group is served. A change of leader is logged later, with related changes.
    mutating func recordService(of id: GroupID, now: Instant) {
        guard let group = groups[id], let former = group.former else { return }
        groups.update(id) { $0.former = nil }
        // It led all the time; this controller had not heard it yet, and nominated another one.
        if former.node == .none, group.leader.term < group.nomination?.term ?? .none { return }
        eventDebouncer.leaders.record(
            LeaderChange(
                group: id, from: former.node, to: group.leader.node, reason: former.reason,
                gap: now - former.since, isPlanned: former.isPlanned), now: now)
    }

    mutating func notifyLeaders(now: Instant, into effects: inout ControllerEffects) {
        for list in eventDebouncer.leaders.takeSettled(now: now) {
            let groups = list.map(\.group).sorted()
            let nodes = Set(list.flatMap { [$0.from, $0.to] }).filter { $0 != .none }.sorted()
            let from = list[0].from
            let event = ClusterEvent.leadersChanged(
                from: from == .none || from == list[0].to ? "" : name(from), reason: list[0].reason)
            decide(
                words(for: list, event), event: event, kind: .leaders, nodes: nodes,
                group: groups.count == 1 ? groups[0] : .none, groups: groups,
                ago: now - list[0].at, now: now, into: &effects)
        }
    }

    /// Describes changes that share their former leader and their reason.
    private func words(for changes: [LeaderChange], _ event: ClusterEvent) -> String {
        let from = changes[0].from
        let isSame = changes[0].to == from
        let leaders = Set(changes.map(\.to)).sorted()
        var text = leaders.prefix(Self.namesMax).map { node in
            let groups = changes.filter { $0.to == node }.map(\.group).sorted()
            return "\(name(node)) leads \(Self.named(groups))"
        }.joined(separator: ", ")
        if leaders.count > Self.namesMax {
            text += " and \(leaders.count - Self.namesMax) more nodes lead other groups"
        }
        if isSame { text += " again" }
        text += event.text(at: formatVersion)
        let gap = changes.map(\.gap).max() ?? .zero
        guard gap >= .milliseconds(1) else { return text }
        let time = "\(Self.counted(gap.count / 1_000_000)) ms"
        return text + "; unavailable for "
            + (from == .none ? "\(time) or longer" : "up to \(time)")
    }

    /// `group 3`, `groups 1, 2`.
    private static func named(_ groups: [GroupID]) -> String {
        let names = groups.prefix(namesMax).map { "\($0)" }.joined(separator: ", ")
        return "group\(groups.count == 1 ? "" : "s") \(names)"
            + (groups.count > namesMax ? " and \(groups.count - namesMax) more" : "")
    }

    // MARK: Daemons

    /// Logs changes among the controllers and routers. `daemons` must list all of them.
    mutating func tellDaemons(
        _ daemons: [FormatUpgrade.Daemon], now: Instant, into effects: inout ControllerEffects
    ) {
        let news = eventDebouncer.daemons.news(
            of: daemons, isSettling: now - activeSince < Self.settling, now: now)
        guard !news.isEmpty else { return }
        decide(
            news.prefix(Self.namesMax).joined(separator: "; ")
                + (news.count > Self.namesMax ? "; and \(news.count - Self.namesMax) more" : ""),
            event: .plain(.daemonsChanged),
            kind: .daemon, now: now, into: &effects)
    }

    // MARK: Findings

    mutating func observe(
        _ findings: [ObservedFinding], now: Instant, into effects: inout ControllerEffects
    ) {
        guard isActive else { return }
        let news = eventDebouncer.findings.news(of: findings, next: log.next, now: now)
        notify(news, as: .finding, now: now, into: &effects)
    }

    mutating func observe(_ alerts: [Alert], now: Instant, into effects: inout ControllerEffects) {
        guard isActive else { return }
        let news = eventDebouncer.alerts.news(of: alerts, next: log.next)
        notify(news, as: .alert, now: now, into: &effects)
    }

    private mutating func notify(
        _ news: [FindingChanges.News], as kind: Decision.Kind, now: Instant,
        into effects: inout ControllerEffects
    ) {
        for one in news {
            switch one {
            case .found(let event, let links):
                decide(
                    event.text(at: formatVersion), event: event, kind: kind, links: links, now: now,
                    into: &effects)
            case .over(let event, let links, let told):
                decide(
                    "resolved: \(event.text(at: formatVersion))", event: .plain(.resolved),
                    kind: .relief,
                    cause: told, links: links, now: now, into: &effects)
            }
        }
    }
}
