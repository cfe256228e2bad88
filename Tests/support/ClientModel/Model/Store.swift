// The state of the sequential model.

import KVBase

/// A Redis key, or a field of a hash that is or may become a table: the unit of ordering.
struct Key: Equatable {
    /// Atomic commands stay within a family, so each family is checked separately.
    let family: Int
    /// The index of its cell in the family's `Store`.
    let slot: Int
    /// Nil for a Redis key.
    var table: String?
    let name: String
    var database = 0

    /// The table that stores it, as operators name it.
    var container: String { table ?? Features.tableName(ofDatabase: database) }
    /// The arguments that name it.
    var words: [String] { table.map { [$0, name] } ?? [name] }
    /// A field of a hash that starts inline, where all fields are one record.
    var mayBeInline: Bool { table?.utf8.contains(UInt8(ascii: ":")) ?? false }
}

struct Cell: Hashable {
    /// As `TYPE` reports it.
    var type = "none"
    /// The content, in a layout that the data type defines. Empty if the key is missing.
    var items: [String] = []
    /// It expires at some time in this range.
    var expiry: ClosedRange<Instant>?
    /// The latest that a reply has shown.
    fileprivate var sequencer = ""
    fileprivate var isSequencerCurrent = false
    /// The writes since `sequencer` was shown may all have changed nothing.
    fileprivate var mayKeepSequencer = false
    /// One bit for each client that has watched the key since its last change.
    var watchers: UInt64 = 0
    /// The watchers whose transactions may abort although it has not changed.
    var doubtfulWatchers: UInt64 = 0

    var exists: Bool { !items.isEmpty }
    var value: String? { items.first }

    func accepts(_ type: String) -> Bool { !exists || self.type == type }

    mutating func expire() { self = Cell(sequencer: sequencer) }
}

/// A family's cells while one operation is applied to them.
struct Store {
    enum Lifetime {
        case unlimited, unchanged
        case milliseconds(Int)
    }

    /// A router computes `PTTL` from the controller's time, which it measures over the network and extrapolates for up
    /// to 30 s with a clock that may drift by 1 %.
    private static let routerClockError = Nanoseconds.milliseconds(500)

    private(set) var cells: [Cell]
    /// The operation takes effect at some time in this range.
    private let period: ClosedRange<Instant>
    /// The largest error of a duration measured with two wall clocks. Nil if there is no bound.
    private let tolerance: Nanoseconds?
    /// One bit per slot. A transaction's writes share one sequencer.
    private var written: UInt64 = 0

    init(_ cells: [Cell], during period: ClosedRange<Instant>, clockError: Nanoseconds?) {
        (self.cells, self.period) = (cells, period)
        // Both clock readings are rounded to milliseconds.
        tolerance = clockError.map { $0 * 2 + .milliseconds(2) }
    }

    subscript(key: Key) -> Cell { cells[key.slot] }

    /// Empty `items` delete the key.
    mutating func write(_ key: Key, type: String, _ items: [String], _ lifetime: Lifetime) {
        var cell = self[key]
        guard cell.exists || !items.isEmpty else { return }
        switch items.isEmpty ? .unlimited : lifetime {
        case .unlimited: cell.expiry = nil
        case .unchanged: break
        case .milliseconds(let count): cell.expiry = expiry(after: count)
        }
        (cell.type, cell.items, cell.watchers) = (items.isEmpty ? "none" : type, items, 0)
        cell.doubtfulWatchers = 0
        cell.mayKeepSequencer = false
        if written & (1 << key.slot) == 0 { cell.isSequencerCurrent = false }
        written |= 1 << key.slot
        cells[key.slot] = cell
    }

    mutating func set(_ key: Key, _ value: String, _ lifetime: Lifetime = .unlimited) {
        write(key, type: "string", [value], lifetime)
    }

    /// Returns whether the key existed.
    @discardableResult
    mutating func remove(_ key: Key) -> Bool {
        defer { write(key, type: "none", [], .unlimited) }
        return self[key].exists
    }

    mutating func setLifetime(_ key: Key, _ lifetime: Lifetime) {
        let old = self[key]
        write(key, type: old.type, old.items, lifetime)
        // Setting the expiry time that a key already has changes nothing.
        guard let before = old.expiry, self[key].expiry?.overlaps(before) == true else { return }
        cells[key.slot].watchers = old.watchers
        allowConflict(on: key)
        cells[key.slot].mayKeepSequencer =
            !self[key].isSequencerCurrent && (old.isSequencerCurrent || old.mayKeepSequencer)
    }

    mutating func rename(_ source: Key, to target: Key) {
        write(target, type: self[source].type, self[source].items, .unlimited)
        cells[target.slot].expiry = self[source].expiry
        remove(source)
    }

    mutating func watch(_ key: Key, by client: Int) {
        cells[key.slot].watchers |= 1 << client
        cells[key.slot].doubtfulWatchers &= ~(1 << client)
    }

    mutating func allowConflict(on key: Key) {
        cells[key.slot].doubtfulWatchers = self[key].watchers
    }

    /// `ifUnsure` decides whether writes that may have changed nothing kept the sequencer.
    mutating func has(sequencer: String, _ key: Key, ifUnsure isKept: Bool) -> Bool {
        guard self[key].sequencer == sequencer else { return false }
        if self[key].mayKeepSequencer {
            cells[key.slot].mayKeepSequencer = false
            cells[key.slot].isSequencerCurrent = isKept
            if isKept { written &= ~(1 << key.slot) }
        }
        return self[key].isSequencerCurrent
    }

    /// The first reply after a write defines its sequencer, which must exceed the previous one.
    mutating func sequencer(of key: Key, observed: Reply?) -> Reply {
        if !has(sequencer: observed?.text ?? "", key, ifUnsure: true), !self[key].isSequencerCurrent
        {
            guard let text = observed?.text, text > self[key].sequencer else {
                return .status("a sequencer above '\(self[key].sequencer)'")
            }
            cells[key.slot].sequencer = text
            cells[key.slot].isSequencerCurrent = true
            cells[key.slot].mayKeepSequencer = false
        }
        return .bulk(self[key].sequencer)
    }

    /// The reply of `PTTL`.
    func remainingLifetime(of key: Key, observed: Reply?) -> Reply {
        guard let range = self[key].expiry else { return .integer(self[key].exists ? -1 : -2) }
        guard let count = observed?.number, (0..<1 << 43).contains(count),
            expiry(after: count, margin: Self.routerClockError).overlaps(range)
        else { return .status("the time until \(range.lowerBound.text)-\(range.upperBound.text)") }
        return .integer(count)
    }

    private func expiry(after milliseconds: Int, margin: Nanoseconds = .zero) -> ClosedRange<
        Instant
    > {
        guard let tolerance = tolerance.map({ $0 + margin }) else {
            return Instant.origin...Instant.distantFuture
        }
        let length = Nanoseconds.milliseconds(UInt64(milliseconds))
        let earliest = (period.lowerBound + length).earlier(by: tolerance)
        return earliest...(period.upperBound + length + tolerance)
    }
}

extension Instant {
    func earlier(by length: Nanoseconds) -> Instant {
        Instant(nanoseconds: nanoseconds - min(nanoseconds, length.count))
    }

    /// In seconds, with six decimals.
    var text: String {
        guard self != .distantFuture else { return "never" }
        let (seconds, micros) = (nanoseconds / 1_000).quotientAndRemainder(dividingBy: 1_000_000)
        return "\(seconds).\(String(1_000_000 + micros).dropFirst())"
    }
}
