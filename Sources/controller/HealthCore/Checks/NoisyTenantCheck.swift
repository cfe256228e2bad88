// RK057: one client suddenly causes most of the load on a cluster that others use too.

import KVBase

/// Detects a client that suddenly dominates the load. A cluster's main application always has most
/// of the load, so a client must also be far above its own average.
public struct NoisyTenantCheck: Sendable {
    private static let factor: UInt64 = 3
    /// The time constant of the averages, in observations.
    private static let smoothing: UInt64 = 600
    private static let trackedMax = 256
    /// The period after the first traffic during which all load is accepted as usual, so that every router can report.
    private static let warmUp = Nanoseconds.seconds(ClientLoads.roundSeconds + 1)
    /// A client's high load that lasts this long is accepted as its new average, and no longer reported.
    private static let acceptAfter = Nanoseconds.seconds(3_600)

    /// Each client's moving average of `ClientLoads.Client.cost`, times `smoothing`.
    private var averages: [String: UInt64] = [:]
    private var firstTraffic: Instant?
    private var suspect: String?
    private var condition = SustainedCondition()

    public init() {}

    /// Returns a finding once one client has, for `sustain`, caused `percent` of the load, at least `rate` small
    /// requests per second, and `factor` times its own average. Call this once a second.
    public mutating func observe(
        _ loads: ClientLoads, percent: UInt64, rate: UInt64, sustain: Nanoseconds, now: Instant
    ) -> Finding? {
        let (clients, total) = loads.current(now: now)
        var candidate: Finding?
        if let top = clients.first {
            let start = firstTraffic ?? now
            firstTraffic = start
            let floor = rate * ClientLoads.roundSeconds
            // Health probes and the like are not tenants.
            let isAlone = (total - top.cost) * 100 < floor && condition.finding == nil
            if isAlone || now - start < Self.warmUp || condition.duration >= Self.acceptAfter {
                averages[top.name] = max(averages[top.name] ?? 0, top.cost * Self.smoothing)
            } else if top.cost >= floor, top.cost.percent(of: total) >= percent,
                top.cost * Self.smoothing >= Self.factor * (averages[top.name] ?? 0)
            {
                if suspect != top.name { condition = SustainedCondition() }
                suspect = top.name
                candidate = Self.finding(top, total: total)
            }
            if candidate == nil { learn(clients) }
        }
        // A router's report covers the seconds before it arrived. A single report is never enough for a finding.
        let wait = max(sustain - .seconds(ClientLoads.roundSeconds), Self.warmUp)
        condition.observe(candidate, sustain: wait, now: now)
        return condition.finding
    }

    private mutating func learn(_ clients: [ClientLoads.Client]) {
        averages = averages.mapValues { $0 - $0 / Self.smoothing }
        for client in clients { averages[client.name, default: 0] += client.cost }
        guard averages.count > Self.trackedMax else { return }
        let ranked = averages.sorted { ($1.value, $0.key) < ($0.value, $1.key) }
        for entry in ranked.dropFirst(Self.trackedMax / 2) { averages[entry.key] = nil }
    }

    private static func finding(_ client: ClientLoads.Client, total: UInt64) -> Finding {
        Finding(
            .noisyTenant, .notice, about: [.client(client.name)],
            related: client.tables.map(Subject.table),
            text:
                "client \(client.name) causes \(client.cost.percent(of: total)) % of the load, far more than usual"
                + (client.tables.isEmpty ? "" : ", mostly on \(client.tables.abbreviated())"),
            advice:
                "find its user and address with kvctl load who; limit the user or table with kvctl quota set"
        )
    }
}
