// Translates what clients saw into constraints, following docs/develop/consistency.md.

import KVBase

/// What reads of a family must return.
enum Guarantee {
    case linearizable
    /// Linearizable, but scans do not repair what they read, so they may show a write before other reads do.
    case quorum
    /// `quorum` without faults, otherwise `weak`.
    case sloppy
    /// Any value that was written.
    case weak
    /// Every value that has not been replaced.
    case siblings
}

/// An atomic step of a command.
struct Operation {
    let exchange: Exchange
    /// Nil if any result is acceptable.
    let observed: Reply?
    /// It takes effect between these. `end` is the distant future if the outcome is unknown.
    var start: Instant
    var end: Instant
    /// It may have had no effect.
    var isOptional = false
    /// A read that need not follow its connection's order, and does not constrain later reads.
    var isDetached = false

    var command: Command { exchange.command }
    var isUnknown: Bool { end == .distantFuture }
}

final class History {
    private struct Record {
        let guarantee: Guarantee
        var operations: [Operation] = []
        var uncertainWrites = 0
    }

    /// Without faults, an `ACKS LEADER` write is committed within this time.
    private static let commitDelayMax = Nanoseconds.milliseconds(250)

    var faults = FaultTimeline()
    /// How long a node's clocks have stood still. It reports ages that are too low by as much.
    var stoppedTime = Nanoseconds.zero
    private var families: [Record] = []

    /// Returns the number of the new family.
    func addFamily(_ guarantee: Guarantee) -> Int {
        families.append(Record(guarantee: guarantee))
        return families.count - 1
    }

    func uncertainWrites(in family: Int) -> Int { families[family].uncertainWrites }

    // MARK: Recording

    func record(_ exchange: Exchange) throws(ClientViolation) {
        guard let (parts, combination) = exchange.command.independentParts else {
            // Leaving out a failed command asserts that it had no effect.
            guard exchange.result != nil || exchange.isUnknown else { return }
            return try add(exchange, observed: exchange.result)
        }
        let keyCount = exchange.command.keys.count
        var observed = [Reply?](repeating: nil, count: parts.count)
        switch (combination, exchange.result) {
        case (_, nil), (.ok, .ok?): break
        case (.array, .array(let elements)) where elements.count == parts.count: observed = elements
        case (.concatenation, .array(let elements)) where elements.count == keyCount:
            var rest = elements[...]
            observed = parts.map { part in
                defer { rest.removeFirst(part.keys.count) }
                return .array(Array(rest.prefix(part.keys.count)))
            }
        case (.sum, .integer(let sum)) where (0...keyCount).contains(sum):
            if sum % keyCount == 0 {
                observed = parts.map { .integer(sum > 0 ? $0.keys.count : 0) }
            }
        default: throw exchange.violation("unexpected reply")
        }
        for (command, reply) in zip(parts, observed) {
            var part = exchange
            part.command = command
            part.command.words = exchange.command.words + ["(\(command.keys[0].name))"]
            try add(part, observed: reply)
        }
    }

    private func add(_ exchange: Exchange, observed: Reply?) throws(ClientViolation) {
        let command = exchange.command
        guard let family = command.keys.first?.family, command.isWrite || exchange.result != nil
        else { return }
        var operation = Operation(
            exchange: exchange, observed: observed, start: exchange.start,
            end: exchange.isUnknown ? .distantFuture : exchange.end,
            isOptional: exchange.result == nil)
        if case .stale(let bound) = command.level, observed != .wrongType {
            guard let age = observed?[2]?.number, (0...bound).contains(age) else {
                throw exchange.violation("the age is not within the bound")
            }
            operation.start = exchange.start.earlier(by: .milliseconds(UInt64(age)) + stoppedTime)
            operation.isDetached = true
        }
        if operation.isOptional { families[family].uncertainWrites += 1 }
        families[family].operations.append(operation)
    }

    // MARK: Checking

    /// Returns the number of families for which the search reached its limit without a verdict.
    func check(clockError: Nanoseconds?) throws(ClientViolation) -> Int {
        var undecided = 0
        for family in families {
            var operations = family.operations
            switch family.guarantee {
            case .siblings:
                try ValueChecker(operations).checkOrigins()
                try ValueChecker(operations).checkSiblings()
                continue
            case .weak, .sloppy, .quorum:
                try ValueChecker(operations).checkOrigins()
                if family.guarantee == .weak { continue }
                if family.guarantee == .sloppy { operations = beforeFirstFault(operations) }
                operations = withoutScansOfPendingWrites(operations)
            case .linearizable: allowForLeaderAcks(&operations)
            }
            var checker = LinearizabilityChecker(operations, clockError: clockError)
            if try !checker.check() { undecided += 1 }
        }
        return undecided
    }

    private func beforeFirstFault(_ operations: [Operation]) -> [Operation] {
        let first = operations.map(\.exchange.start).min() ?? .origin
        return operations.compactMap {
            if faults.worst(from: first, to: $0.exchange.end) == .healthy { return $0 }
            guard $0.command.isWrite, faults.worst(from: first, to: $0.start) == .healthy else {
                return nil
            }
            return Operation(
                exchange: $0.exchange, observed: nil, start: $0.start, end: .distantFuture,
                isOptional: true)
        }
    }

    private func withoutScansOfPendingWrites(_ operations: [Operation]) -> [Operation] {
        let writes = operations.filter(\.command.isWrite)
        return operations.filter { read in
            read.command.level != .scan
                || !writes.contains {
                    $0.start <= read.end && $0.end > read.start
                        && $0.command.keys == read.command.keys
                        && $0.command.assignment?.value == ValueChecker.values(in: read).first
                }
        }
    }

    /// Until such a write is committed, a fault can lose it, and scans and stale reads miss it.
    private func allowForLeaderAcks(_ operations: inout [Operation]) {
        var uncommitted: [(keys: [Key], period: ClosedRange<Instant>)] = []
        for (index, write) in operations.enumerated() where write.command.level == .acksLeader {
            guard !write.isUnknown, write.observed?[1] != .bulk("majority") else { continue }
            let due = write.end + Self.commitDelayMax
            if faults.worst(from: write.start, to: due) != .healthy {
                operations[index].isOptional = true
            }
            uncommitted.append((write.command.keys, write.start...faults.recovery(after: due)))
        }
        for (index, read) in operations.enumerated()
        where read.isDetached || read.command.level == .scan {
            for (keys, period) in uncommitted
            where period.contains(read.start) && keys == read.command.keys {
                operations[index].start = min(operations[index].start, period.lowerBound)
                operations[index].isDetached = true
            }
        }
    }
}
