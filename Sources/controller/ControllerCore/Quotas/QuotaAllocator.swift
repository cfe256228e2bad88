import KVBase
import ShardCore

/// Divides each quota among the routers, max-min fairly: a router that needs less than an equal
/// part gets what it needs, and the others split the rest equally. A new controller relearns the
/// demand from one report per router.
public struct QuotaAllocator: Sendable {
    /// How long a router's report stays valid. Routers report twice a second, and a router that is silent for this long
    /// counts as idle.
    private static let reportLifetime = Nanoseconds.seconds(5)
    /// The part of a quota, in millionths, that is divided equally among all routers, so that an idle one can admit its
    /// first commands.
    private static let reservedParts = QuotaShare.whole / 20

    private struct Demand {
        var usage: QuotaUsage
        /// The router's recent peak usage. It decays by a quarter per report, so that a short pause does not cost the
        /// router its share.
        var peak: QuotaAmounts

        /// Returns the rate that the router should get: its reported demand, or its recent peak usage plus an eighth
        /// for noise and growth, whichever is higher.
        func wanted(_ resource: QuotaResource) -> UInt64 {
            max(usage.demand[resource], peak[resource] + peak[resource] / 8)
        }
    }

    private struct Report {
        var receivedAt: Instant
        var demands: [QuotaSubject: Demand]
    }

    /// The latest report of each router. No result depends on the order of the dictionary.
    private var reports: [ConnectionID: Report] = [:]

    public init() {}

    public func hasReport(from router: ConnectionID) -> Bool { reports[router] != nil }

    public mutating func remove(_ router: ConnectionID) { reports[router] = nil }

    public mutating func observe(_ report: [QuotaUsage], from router: ConnectionID, now: Instant) {
        var demands = demands(of: router, now: now).compactMapValues { old -> Demand? in
            let peak = QuotaAmounts(
                requests: old.peak.requests * 3 / 4, bytes: old.peak.bytes * 3 / 4)
            return peak == QuotaAmounts()
                ? nil : Demand(usage: QuotaUsage(old.usage.subject), peak: peak)
        }
        for usage in report.prefix(Quotas.countMax) {
            var peak = demands[usage.subject]?.peak ?? QuotaAmounts()
            for resource in QuotaResource.allCases {
                peak[resource] = max(peak[resource], usage.used[resource])
            }
            demands[usage.subject] = Demand(usage: usage, peak: peak)
        }
        reports[router] = Report(receivedAt: now, demands: demands)
    }

    /// Divides the quotas among the routers by their reported demand. Returns one list per router, in the order of
    /// `routers`, with its share of each quota.
    public func divide(_ quotas: [Quota], among routers: [ConnectionID], now: Instant)
        -> [[QuotaShare]]
    {
        guard !routers.isEmpty else { return [] }
        let demands = routers.map { self.demands(of: $0, now: now) }
        let isProvisional = routers.map { !hasReport(from: $0) }
        var shares = [[QuotaShare]](repeating: [], count: routers.count)
        // This runs whenever a router connects, so idle quotas share one result.
        let inUse = Set(demands.lazy.flatMap(\.keys))
        let equal = Self.divide(0, by: routers.map { _ in 0 })
        for quota in quotas {
            func parts(of resource: QuotaResource) -> [UInt64] {
                guard quota.limits[resource] > 0, inUse.contains(quota.subject) else {
                    return equal
                }
                return Self.divide(
                    quota.limits[resource],
                    by: demands.map { $0[quota.subject]?.wanted(resource) ?? 0 })
            }
            let (requests, bytes) = (parts(of: .requests), parts(of: .bytes))
            for index in routers.indices {
                shares[index].append(
                    QuotaShare(
                        quota, parts: QuotaAmounts(requests: requests[index], bytes: bytes[index]),
                        isProvisional: isProvisional[index]))
            }
        }
        return shares
    }

    /// Returns the user's or table's usage and refusals per second, summed over all routers.
    public func totals(of subject: QuotaSubject, now: Instant) -> (
        used: QuotaAmounts, refused: UInt64
    ) {
        var totals = (used: QuotaAmounts(), refused: UInt64(0))
        for router in reports.keys {
            guard let usage = demands(of: router, now: now)[subject]?.usage else { continue }
            for resource in QuotaResource.allCases {
                totals.used[resource] += usage.used[resource]
                totals.refused += usage.refused[resource]
            }
        }
        return totals
    }

    private func demands(of router: ConnectionID, now: Instant) -> [QuotaSubject: Demand] {
        guard let report = reports[router], now - report.receivedAt < Self.reportLifetime else {
            return [:]
        }
        return report.demands
    }

    /// Returns each router's share of `limit`, in millionths. What no router needs is spread equally.
    private static func divide(_ limit: UInt64, by demands: [UInt64]) -> [UInt64] {
        let count = UInt64(demands.count)
        var parts = demands.map {
            max(min($0, limit) * QuotaShare.whole / max(1, limit), reservedParts / count)
        }
        var remaining = QuotaShare.whole
        let ascending = parts.indices.sorted { (parts[$0], $0) < (parts[$1], $1) }
        for (served, index) in ascending.enumerated() {
            parts[index] = min(parts[index], remaining / (count - UInt64(served)))
            remaining -= parts[index]
        }
        return parts.map { max(1, $0 + remaining / count) }
    }
}
