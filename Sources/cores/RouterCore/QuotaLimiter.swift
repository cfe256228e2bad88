// Enforces one router's shares of the quotas, and measures its demand.

import KVBase
import ShardCore

/// Shares do not expire: without a controller, the last ones still apply.
public struct QuotaLimiter: Sendable {
    /// Totals since the router learned of the quota.
    public struct Statistics: Sendable {
        public var share: QuotaShare
        public var used: QuotaAmounts
        public var refused: QuotaAmounts
    }

    private struct Entry {
        let subject: QuotaSubject
        var requests: QuotaBucket
        var bytes: QuotaBucket
        var expected = ExpectedResponses()
        var used = QuotaAmounts()
        var refused = QuotaAmounts()
        /// The two totals at the last report.
        var reported = (used: QuotaAmounts(), refused: QuotaAmounts())

        var isExhausted: Bool { requests.isExhausted || bytes.isExhausted }
        var isFullyReserved: Bool { bytes.wouldBeExhausted(by: expected.bytes) }
        var mayRestrict: Bool { isExhausted || isFullyReserved }

        subscript(resource: QuotaResource) -> QuotaBucket {
            get { resource == .requests ? requests : bytes }
            set { if resource == .requests { requests = newValue } else { bytes = newValue } }
        }

        mutating func refill(now: Instant) {
            requests.refill(now: now)
            bytes.refill(now: now)
        }
    }

    private var entries: [Entry] = []
    /// Indexes into `entries`. For look-up only.
    private var indexes: [QuotaSubject: Int] = [:]
    private var reportedAt = Instant.origin
    public private(set) var hasQuotas = false
    /// While false, no subject is refused or fully reserved, and callers need not inspect commands.
    public private(set) var mayRestrict = false

    public init() {}

    /// Replaces all quotas. A changed limit starts with a full bucket, which lets an operator cancel a debt.
    public mutating func apply(_ shares: [QuotaShare], now: Instant) {
        if !hasQuotas { reportedAt = now }
        entries = shares.map { entry(for: $0, now: now) }
        indexes = Dictionary(zip(entries.map(\.subject), 0...), uniquingKeysWith: { $1 })
        hasQuotas = !entries.isEmpty
        mayRestrict = entries.contains(where: \.mayRestrict)
    }

    private func entry(for share: QuotaShare, now: Instant) -> Entry {
        let quota = share.quota
        func full(_ resource: QuotaResource) -> QuotaBucket {
            QuotaBucket(limit: quota.limits[resource], parts: share.parts[resource], now: now)
        }
        guard let index = indexes[quota.subject] else {
            return Entry(subject: quota.subject, requests: full(.requests), bytes: full(.bytes))
        }
        var entry = entries[index]
        for resource in QuotaResource.allCases {
            if entry[resource].limit != quota.limits[resource] {
                entry[resource] = full(resource)
            } else if !share.isProvisional {
                entry[resource].setShare(share.parts[resource], now: now)
            }
        }
        return entry
    }

    /// The error for a command of `subject`, counted as refused; nil if the command may run.
    public mutating func refusal(for subject: QuotaSubject, now: Instant) -> DatabaseError? {
        guard let index = indexes[subject], entries[index].isExhausted else { return nil }
        entries[index].refill(now: now)
        let entry = entries[index]
        guard entry.isExhausted else { return nil }
        let resource: QuotaResource = entry.requests.delay >= entry.bytes.delay ? .requests : .bytes
        entries[index].refused[resource] += 1
        let (limit, delay) = (entry[resource].limit, entry[resource].delay)
        let unit = resource.rawValue.dropLast(limit == 1 ? 1 : 0)
        // Clients, kvctl among them, recognize the first two words.
        return DatabaseError(
            .overloaded,
            "quota exceeded: \(subject) is limited to \(limit) "
                + "\(unit)/s; retry in \(delay.millisecondsRoundedUp) ms")
    }

    /// Whether the responses in flight are expected to use up the subject's bytes. This is an estimate, so it
    /// justifies delaying a command, but never refusing one.
    public mutating func isFullyReserved(_ subject: QuotaSubject, now: Instant) -> Bool {
        guard let index = indexes[subject] else { return false }
        entries[index].refill(now: now)
        return entries[index].isFullyReserved
    }

    /// Charges a request, which reserves bytes for its response, or a response if `cost.requests` is 0.
    public mutating func charge(_ cost: QuotaAmounts, to subject: QuotaSubject, now: Instant) {
        guard let index = indexes[subject] else { return }
        entries[index].used.requests += cost.requests
        entries[index].used.bytes += cost.bytes
        entries[index].requests.charge(cost.requests, now: now)
        entries[index].bytes.charge(cost.bytes, now: now)
        if cost.requests > 0 {
            entries[index].expected.didSend(cost)
        } else {
            entries[index].expected.didReceive(bytes: cost.bytes)
        }
        if entries[index].mayRestrict { mayRestrict = true }
    }

    /// The rates since the previous call, without idle quotas. Reservations older than that call expire.
    public mutating func takeReport(now: Instant) -> [QuotaUsage] {
        let milliseconds = max(1, (now - reportedAt).millisecondsRoundedUp)
        reportedAt = now
        func rate(_ count: UInt64) -> UInt64 {
            let scaled = min(count, QuotaAmounts.max) * 1_000
            return min((scaled + milliseconds - 1) / milliseconds, QuotaAmounts.max)
        }
        var report: [QuotaUsage] = []
        for index in entries.indices {
            entries[index].expected.expire()
            entries[index].refill(now: now)
            let entry = entries[index]
            var usage = QuotaUsage(entry.subject)
            for resource in QuotaResource.allCases {
                usage.used[resource] = rate(entry.used[resource] - entry.reported.used[resource])
                usage.refused[resource] = rate(
                    entry.refused[resource] - entry.reported.refused[resource])
                // The number of refusals does not matter: retrying faster must not win a larger share.
                let isShort = usage.refused[resource] > 0 || entry[resource].isExhausted
                usage.demand[resource] = isShort ? entry[resource].limit : usage.used[resource]
            }
            entries[index].reported = (entry.used, entry.refused)
            if usage != QuotaUsage(entry.subject) { report.append(usage) }
        }
        mayRestrict = entries.contains(where: \.mayRestrict)
        return report
    }

    public var statistics: [Statistics] {
        entries.map { entry in
            let limits = QuotaAmounts(requests: entry.requests.limit, bytes: entry.bytes.limit)
            let parts = QuotaAmounts(requests: entry.requests.parts, bytes: entry.bytes.parts)
            return Statistics(
                share: QuotaShare(Quota(entry.subject, limits), parts: parts), used: entry.used,
                refused: entry.refused)
        }
    }
}
