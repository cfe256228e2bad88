// Enforces one router's shares of the quotas, and measures its demand.

import KVBase
import SecurityCore
import ShardCore

enum QuotaCharge: Hashable, Sendable {
    /// A request of `bytes` bytes. Charging it also reserves quota bytes for its expected response.
    case request(bytes: Int)
    /// A key after the first of a multi-key request. It counts as a request, but has no response of its own.
    case additionalKey
    case response(bytes: Int)
    /// The additional cost that a leader has reported for a request's CPU time and written bytes.
    case surcharge(QuotaAmounts)
}

/// Enforces this router's shares of the quotas. Shares do not expire: while no controller is available, the last shares
/// received still apply.
public struct QuotaLimiter {
    enum Admission: Equatable, Sendable {
        case run
        /// The command must wait, and ask for admission again once all earlier commands of its connection are answered.
        case delay
        case refuse(DatabaseError)
    }

    /// One quota's current share on this router, and its usage totals since the router learned of the quota.
    public struct Statistics: Sendable {
        public var share: QuotaShare
        public var used: QuotaAmounts
        public var refused: QuotaAmounts
        /// The part of `used` that leaders have reported as additional cost, for CPU time and written bytes.
        public var surcharged: QuotaAmounts
    }

    private struct Entry {
        let window: ProgramWindow
        var requests: QuotaBucket
        var bytes: QuotaBucket
        var expected = ExpectedResponses()
        var used = QuotaAmounts()
        var refused = QuotaAmounts()
        var surcharged = QuotaAmounts()
        /// The used and refused totals at the last report.
        var reported = (used: QuotaAmounts(), refused: QuotaAmounts())

        var subject: QuotaSubject { window.subject }
        var limits: QuotaAmounts { QuotaAmounts(requests: requests.limit, bytes: bytes.limit) }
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

        mutating func charge(_ charge: QuotaCharge, now: Instant) {
            let cost: QuotaAmounts
            switch charge {
            case .request(let count):
                cost = QuotaAmounts(requests: 1, bytes: UInt64(count))
                expected.didSend(bytes: cost.bytes)
            case .additionalKey: cost = QuotaAmounts(requests: 1)
            case .response(let count):
                cost = QuotaAmounts(bytes: UInt64(count))
                expected.didReceive(bytes: cost.bytes)
            case .surcharge(let amounts):
                cost = amounts
                expected.expect(bytes: cost.bytes)
                surcharged.requests += cost.requests
                surcharged.bytes += cost.bytes
            }
            used.requests += cost.requests
            used.bytes += cost.bytes
            requests.charge(cost.requests, now: now)
            bytes.charge(cost.bytes, now: now)
            if case .surcharge = charge, isExhausted { window.shrink() }
        }
    }

    private var entries: [Entry] = []
    /// Indexes into `entries`, by user here and by table name in `tables`. They are separate so that no hashing is
    /// needed for a kind of subject that has no quotas.
    private var users: [UserKey: Int] = [:]
    private var tables: [String: Int] = [:]
    private var reportedAt = Instant.origin
    public private(set) var hasQuotas = false
    /// False if no quota is exhausted or fully reserved for expected responses, so that callers can skip `admit`.
    private(set) var mayRestrict = false

    /// Replaces all quotas. A changed limit starts with a full bucket, which lets an operator cancel a debt.
    public mutating func apply(_ shares: [QuotaShare], now: Instant) {
        if !hasQuotas { reportedAt = now }
        // The commands that wait for a removed quota can run.
        for entry in entries { entry.window.resize(for: QuotaAmounts()) }
        entries = shares.map { entry(for: $0, now: now) }
        (users, tables) = ([:], [:])
        for (index, entry) in entries.enumerated() {
            entry.window.resize(for: entry.limits)
            switch entry.subject.kind {
            case .user: users[UserKey(entry.subject.name)] = index
            case .table: tables[entry.subject.name] = index
            }
        }
        hasQuotas = !entries.isEmpty
        mayRestrict = entries.contains(where: \.mayRestrict)
    }

    private func entry(for share: QuotaShare, now: Instant) -> Entry {
        let quota = share.quota
        func full(_ resource: QuotaResource) -> QuotaBucket {
            QuotaBucket(limit: quota.limits[resource], parts: share.parts[resource], now: now)
        }
        guard let index = index(of: quota.subject) else {
            return Entry(
                window: ProgramWindow(of: quota.subject), requests: full(.requests),
                bytes: full(.bytes))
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

    private func index(of subject: QuotaSubject) -> Int? {
        subject.kind == .user ? users[UserKey(subject.name)] : tables[subject.name]
    }

    /// Returns the concurrency windows of the user's quota and the table's quota, as far as those quotas exist. A
    /// program needs a place in each before it runs.
    func windows(user: UserKey, table: @autoclosure () -> String) -> [ProgramWindow] {
        [users[user], tables.isEmpty ? nil : tables[table()]].compactMap { index in
            index.map { entries[$0].window }
        }
    }

    /// Counts a refusal against the window's quota, and returns the error for a command that has waited too long for a
    /// place in the window.
    mutating func countRefusal(by window: ProgramWindow) -> DatabaseError {
        if let index = index(of: window.subject) {
            entries[index].refused[entries[index].requests.limit > 0 ? .requests : .bytes] += 1
        }
        return DatabaseError(
            .overloaded,
            "quota exceeded: \(window.subject) has too many unanswered commands; retry in "
                + "\(ProgramWindow.roundDuration.millisecondsRoundedUp) ms")
    }

    /// Refuses a command if one of its quotas is exhausted. Delays it if a byte quota is fully reserved for expected
    /// responses, since those are only estimates. It is delayed only if its own connection `hasPendingReplies`, so a
    /// stalled shard cannot block other clients.
    mutating func admit(_ scope: QuotaScope, hasPendingReplies: Bool, now: Instant)
        -> Admission
    {
        var admission = Admission.run
        for subject in scope.subjects {
            guard let index = index(of: subject) else { continue }
            entries[index].refill(now: now)
            if entries[index].isExhausted { return .refuse(countRefusal(at: index)) }
            if hasPendingReplies, entries[index].isFullyReserved { admission = .delay }
        }
        return admission
    }

    private mutating func countRefusal(at index: Int) -> DatabaseError {
        let entry = entries[index]
        let resource: QuotaResource = entry.requests.delay >= entry.bytes.delay ? .requests : .bytes
        entries[index].refused[resource] += 1
        let (limit, delay) = (entry[resource].limit, entry[resource].delay)
        let unit = resource.rawValue.dropLast(limit == 1 ? 1 : 0)
        // Clients, kvctl among them, recognize the first two words.
        return DatabaseError(
            .overloaded,
            "quota exceeded: \(entry.subject) is limited to \(limit) "
                + "\(unit)/s; retry in \(delay.millisecondsRoundedUp) ms")
    }

    /// Charges the quotas of a user and a table. `table` is nil if it has been dropped.
    mutating func charge(_ charge: QuotaCharge, user: UserKey, table: String?, now: Instant) {
        if let index = users[user] { self.charge(charge, at: index, now: now) }
        if let table, let index = tables[table] {
            self.charge(charge, at: index, now: now)
        }
    }

    private mutating func charge(_ charge: QuotaCharge, at index: Int, now: Instant) {
        entries[index].charge(charge, now: now)
        if entries[index].mayRestrict { mayRestrict = true }
    }

    /// Returns each quota's usage per second since the previous call, omitting idle quotas. Also frees the bytes that
    /// are reserved for responses to requests that were sent before the previous call.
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
            let parts = QuotaAmounts(requests: entry.requests.parts, bytes: entry.bytes.parts)
            return Statistics(
                share: QuotaShare(Quota(entry.subject, entry.limits), parts: parts),
                used: entry.used,
                refused: entry.refused, surcharged: entry.surcharged)
        }
    }
}
