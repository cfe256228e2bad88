// Resource usage by table and client, reported busiest first.

import KVBase

/// What was asked for, and what came of it.
public struct Usage: Hashable, Sendable {
    /// On single records, and pages of lists.
    public var operations: UInt64 = 0
    /// That these operations named, or lists have brought.
    public var records: UInt64 = 0
    /// Of keys and values: of requests, and of answers.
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

    /// What was added since `earlier`.
    public static func - (left: Usage, earlier: Usage) -> Usage {
        var rest = left
        rest.operations &-= earlier.operations
        rest.records &-= earlier.records
        rest.receivedBytes &-= earlier.receivedBytes
        rest.sentBytes &-= earlier.sentBytes
        rest.nodeTime = left.nodeTime - earlier.nodeTime
        return rest
    }

    public var isNothing: Bool { self == Usage() }

    /// The fields of a JSON object, without its braces.
    public var json: String {
        "\"operations\":\(operations),\"records\":\(records),\"received_bytes\":\(receivedBytes)"
            + ",\"sent_bytes\":\(sentBytes),\"effort\":\(effort)"
            + ",\"node_timed_ns\":\(nodeTime.timed),\"node_weight\":\(nodeTime.weight)"
    }

    /// What reports are ordered by.
    fileprivate var rank: UInt64 { effort &+ nodeTime.nominal }

    /// A router's estimated work, in nanoseconds. Routers only forward requests, so counts predict it.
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

    /// A sum, and what it was when the last span began and the one before it: of that one is told, so that it is never
    /// empty.
    private struct Account: Sendable {
        var sum = Usage()
        var newer = Usage()
        var older = Usage()

        var recent: Usage { sum - older }

        mutating func turn() { (older, newer) = (newer, sum) }

        mutating func take(_ other: Account) {
            sum += other.sum
            newer += other.newer
            older += other.older
        }
    }

    private let countMax: Int
    /// For look-up, and sorted where they are told.
    private var accounts: [Key: Account] = [:]
    /// Of keys that had to make room.
    private var others = Account()

    public init(countMax: Int = 10_000) { self.countMax = countMax }

    public mutating func add(_ usage: Usage, to key: Key) {
        if accounts.count >= countMax, accounts[key] == nil { makeRoom() }
        accounts[key, default: Account()].sum += usage
    }

    /// Evicts the least busy half, because a new entry may turn out to be the busiest.
    private mutating func makeRoom() {
        for line in lines(\.recent).dropFirst(countMax / 2) {
            if let account = accounts.removeValue(forKey: line.key) { others.take(account) }
        }
    }

    /// Those that take up most first.
    private func lines(_ usage: (Account) -> Usage) -> [Line] {
        accounts.map { Line(key: $0.key, usage: usage($0.value)) }
            .sorted { ($1.usage.rank, $0.key) < ($0.usage.rank, $1.key) }
    }

    /// A new span begins. Keys that nothing was added to in the last two are forgotten.
    public mutating func turn() {
        accounts = accounts.compactMapValues { account in
            guard !account.recent.isNothing else { return nil }
            var next = account
            next.turn()
            return next
        }
        others.turn()
    }

    /// In this span and the last: the `count` that take up most, those first, and the sum of the rest.
    public func busiest(_ count: Int) -> (lines: [Line], rest: Usage) {
        let lines = lines(\.recent).filter { !$0.usage.isNothing }
        var rest = others.recent
        for line in lines.dropFirst(count) { rest += line.usage }
        return (Array(lines.prefix(count)), rest)
    }

    /// Since each was last forgotten, the `count` with the largest sums in order of their keys.
    public func largest(_ count: Int) -> [Line] {
        lines(\.sum).prefix(count).sorted { $0.key < $1.key }
    }
}

/// Accumulates usage for one table at a time. Flushed to the totals when the table changes or on
/// demand.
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

    /// What was gathered, for the book; from now on it is `table` that is used.
    public mutating func turn(to table: TableID) -> Usage {
        defer { (self.table, usage) = (table, Usage()) }
        return usage
    }
}

/// The reporting window of a minute or two, and the event loop's busy time in it.
public struct UsageSpan: Sendable {
    private static let shortest = Nanoseconds.seconds(60)

    private var newer: (at: Instant, busy: UInt64)
    private var older: (at: Instant, busy: UInt64)

    public init(now: Instant) {
        newer = (now, 0)
        older = newer
    }

    /// True when another one begins, and with it the next of `UsageTotals`. `busy`: how long the loop was at work since it
    /// started, in nanoseconds.
    public mutating func turn(now: Instant, busy: UInt64) -> Bool {
        guard now - newer.at >= Self.shortest else { return false }
        (older, newer) = (newer, (now, busy))
        return true
    }

    public func length(at now: Instant) -> Nanoseconds { now - older.at }
    public func busy(_ busy: UInt64) -> Nanoseconds { Nanoseconds(busy - older.busy) }
}
