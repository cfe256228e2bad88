// Resource usage by table and client, reported busiest first.

import KVBase

/// Counters of requests and their results.
public struct Usage: Hashable, Sendable {
    /// The number of single-record operations and list pages.
    public var operations: UInt64 = 0
    /// The number of records that those operations named or listed.
    public var records: UInt64 = 0
    /// The size of the keys and values in requests, and in responses.
    public var receivedBytes: UInt64 = 0
    public var sentBytes: UInt64 = 0
    public var nodeTime = NodeTime()

    public init() {}

    public mutating func add(
        operations: UInt64 = 0, records: Int = 0, received: Int = 0, sent: Int = 0,
        nodeTime: NodeTime = NodeTime()
    ) {
        self.nodeTime += nodeTime
        self.operations &+= operations
        self.records &+= UInt64(records)
        receivedBytes &+= UInt64(received)
        sentBytes &+= UInt64(sent)
    }

    public static func += (left: inout Usage, right: Usage) {
        left.operations &+= right.operations
        left.records &+= right.records
        left.receivedBytes &+= right.receivedBytes
        left.sentBytes &+= right.sentBytes
        left.nodeTime += right.nodeTime
    }

    /// Returns the usage that was added between the counter values `earlier` and `left`.
    public static func - (left: Usage, earlier: Usage) -> Usage {
        var rest = left
        rest.operations &-= earlier.operations
        rest.records &-= earlier.records
        rest.receivedBytes &-= earlier.receivedBytes
        rest.sentBytes &-= earlier.sentBytes
        rest.nodeTime = left.nodeTime - earlier.nodeTime
        return rest
    }

    public var isZero: Bool { self == Usage() }

    /// The counters as the members of a JSON object, without its braces.
    public var json: String {
        "\"operations\":\(operations),\"records\":\(records),\"received_bytes\":\(receivedBytes)"
            + ",\"sent_bytes\":\(sentBytes),\"effort\":\(effort)"
            + ",\"node_timed_ns\":\(nodeTime.timed),\"node_weight\":\(nodeTime.weight)"
    }

    /// The value by which usage reports are sorted: the estimated router time plus the node time, in nanoseconds.
    fileprivate var rank: UInt64 { effort &+ nodeTime.nominal }

    /// The estimated time that a router spent on these requests, in nanoseconds. It is computed from the counts, which
    /// predict it because routers only forward requests.
    public var effort: UInt64 {
        operations &* 2_000 &+ records &* 200 &+ (receivedBytes &+ sentBytes) &* 2
    }
}

/// Usage totals by key, with recent increments.
public struct UsageTotals<Key: Hashable & Comparable & Sendable>: Sendable {
    /// One row of a report.
    public struct Line: Hashable, Sendable {
        public var key: Key
        public var usage: Usage

        public init(key: Key, usage: Usage) {
            self.key = key
            self.usage = usage
        }
    }

    /// One key's running total, with the values that it had at the start of the current and the previous reporting
    /// period. Reports count from the start of the previous period, so they are not empty right after a new one begins.
    private struct Account: Sendable {
        var sum = Usage()
        var newer = Usage()
        var older = Usage()

        var recent: Usage { sum - older }

        mutating func turn() { (older, newer) = (newer, sum) }

        mutating func add(_ other: Account) {
            sum += other.sum
            newer += other.newer
            older += other.older
        }
    }

    private let countMax: Int
    /// The totals by key. Reports sort them, so the dictionary's order does not matter.
    private var accounts: [Key: Account] = [:]
    /// The combined usage of evicted keys.
    private var others = Account()

    public init(countMax: Int = 10_000) { self.countMax = countMax }

    public mutating func add(_ usage: Usage, to key: Key) {
        if accounts.count >= countMax, accounts[key] == nil { evictLeastBusy() }
        accounts[key, default: Account()].sum += usage
    }

    /// Folds the less busy half of the keys into `others` to make room for a new key, which may become the busiest.
    private mutating func evictLeastBusy() {
        for line in lines(\.recent).dropFirst(countMax / 2) {
            if let account = accounts.removeValue(forKey: line.key) { others.add(account) }
        }
    }

    /// Returns the rows, busiest first.
    private func lines(_ usage: (Account) -> Usage) -> [Line] {
        accounts.map { Line(key: $0.key, usage: usage($0.value)) }
            .sorted { ($1.usage.rank, $0.key) < ($0.usage.rank, $1.key) }
    }

    /// Begins a new reporting period, and forgets the keys that were idle during the last two periods.
    public mutating func rotate() {
        accounts = accounts.compactMapValues { account in
            guard !account.recent.isZero else { return nil }
            var next = account
            next.turn()
            return next
        }
        others.turn()
    }

    /// Returns the usage in the current and previous reporting periods of the `count` busiest keys, busiest first, and
    /// the summed usage of all other keys.
    public func busiest(_ count: Int) -> (lines: [Line], rest: Usage) {
        let lines = lines(\.recent).filter { !$0.usage.isZero }
        var rest = others.recent
        for line in lines.dropFirst(count) { rest += line.usage }
        return (Array(lines.prefix(count)), rest)
    }

    /// Returns the `count` keys with the largest totals since they were added, in key order.
    public func largest(_ count: Int) -> [Line] {
        lines(\.sum).prefix(count).sorted { $0.key < $1.key }
    }
}

/// Accumulates the usage of consecutive requests on one table, until the caller takes it with `switchTable`.
public struct TableUsage: Sendable {
    public private(set) var table = TableID.none
    private var usage = Usage()

    public init() {}

    public mutating func add(
        operations: UInt64 = 0, records: Int = 0, received: Int = 0, sent: Int = 0,
        nodeTime: NodeTime = NodeTime()
    ) {
        usage.add(
            operations: operations, records: records, received: received, sent: sent,
            nodeTime: nodeTime)
    }

    /// Returns the usage accumulated for the previous table, and starts counting from zero for `table`.
    public mutating func switchTable(to table: TableID) -> Usage {
        defer { (self.table, usage) = (table, Usage()) }
        return usage
    }
}

/// Tracks the period that usage reports cover, the last one to two minutes, and the event loop's busy time in it.
public struct UsageSpan: Sendable {
    private static let shortest = Nanoseconds.seconds(60)

    private var newer: (at: Instant, busy: UInt64)
    private var older: (at: Instant, busy: UInt64)

    public init(now: Instant) {
        newer = (now, 0)
        older = newer
    }

    /// Begins a new reporting period if the current one has lasted a minute. Returns true if it did, and the caller
    /// must then rotate its `UsageTotals`. `busy` is the event loop's total working time, in nanoseconds.
    public mutating func rotate(now: Instant, busy: UInt64) -> Bool {
        guard now - newer.at >= Self.shortest else { return false }
        (older, newer) = (newer, (now, busy))
        return true
    }

    public func length(at now: Instant) -> Nanoseconds { now - older.at }
    public func busy(_ busy: UInt64) -> Nanoseconds { Nanoseconds(busy - older.busy) }
}
