import KVBase

/// Writes event log entries when controllers and routers join or leave, when alerts fire or resolve, and when findings
/// have appeared or disappeared for long enough.
struct EventRecorder: Sendable {
    private var daemonChanges = DaemonChanges()
    private var findingChanges: FindingChanges
    private var alertChanges: AlertChanges

    /// Resumes from `decisions`, the log that earlier controllers left, so that no finding or alert is logged twice.
    init(_ decisions: [Decision]) {
        findingChanges = FindingChanges(decisions)
        alertChanges = AlertChanges(decisions)
    }

    /// The time after a takeover in which daemons reconnect to the newly active controller. Their changes are not
    /// logged during it.
    private static let settling = Nanoseconds.seconds(10)
    /// The most daemon changes that one log entry lists.
    private static let namesMax = 8

    /// Logs changes among the controllers and routers. `daemons` must list all of them.
    mutating func observeDaemons(
        _ daemons: [FormatUpgrade.Daemon], _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        let news = daemonChanges.changesToLog(
            of: daemons, isSettling: cluster.now - cluster.activeSince < Self.settling,
            now: cluster.now)
        guard !news.isEmpty else { return }
        outbox.decide(
            news.prefix(Self.namesMax).joined(separator: "; ")
                + (news.count > Self.namesMax ? "; and \(news.count - Self.namesMax) more" : ""),
            event: .plain(.daemonsChanged), kind: .daemon, in: cluster)
    }

    // MARK: Findings

    mutating func observeFindings(
        _ findings: [ObservedFinding], _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive else { return }
        let news = findingChanges.changesToLog(
            of: findings, next: outbox.log.next, now: cluster.now)
        record(news, as: .finding, cluster, &outbox)
    }

    mutating func observeAlerts(
        _ alerts: [Alert], _ cluster: ClusterRecords, _ outbox: inout Outbox
    ) {
        guard outbox.isActive else { return }
        let news = alertChanges.changesToLog(of: alerts, next: outbox.log.next)
        record(news, as: .alert, cluster, &outbox)
    }

    private func record(
        _ news: [FindingChanges.News], as kind: Decision.Kind, _ cluster: ClusterRecords,
        _ outbox: inout Outbox
    ) {
        for one in news {
            switch one {
            case .found(let event, let links):
                outbox.decide(event.text, event: event, kind: kind, links: links, in: cluster)
            case .resolved(let event, let links, let cause):
                outbox.decide(
                    "resolved: \(event.text)", event: .plain(.resolved),
                    kind: .relief, cause: cause, links: links, in: cluster)
            }
        }
    }
}
