// Searches for an order of a family's operations that explains every reply.
//
// The search is depth-first and always works towards the operation that ends first. It applies another one before that
// only if the two can affect each other, since all others can wait. Each operation is applied at most once and as a
// whole, which checks at-most-once execution and atomicity.

import KVBase

struct LinearizabilityChecker {
    private struct State: Hashable {
        /// All operations before this index are applied.
        var next = 0
        /// The later ones that are applied, sorted, without those of unknown outcome.
        var ahead: [Int] = []
        var cells: [Cell]

        func isApplied(_ index: Int) -> Bool { index < next || ahead.contains(index) }

        mutating func markApplied(_ index: Int) {
            ahead.insert(index, at: ahead.firstIndex { $0 > index } ?? ahead.count)
            while ahead.first == next {
                ahead.removeFirst()
                next += 1
            }
        }
    }

    /// `unknowns` has one bit for each applied operation of unknown outcome.
    private typealias Node = (state: State, unknowns: UInt128)

    /// Sorted by end, so those of unknown outcome come last.
    private let operations: [Operation]
    private let knownCount: Int
    private let clockError: Nanoseconds?
    /// Per operation, one bit for each cell that it uses.
    private let slots: [UInt64]
    /// Per operation: itself, and the later ones that start before it ends.
    private var concurrent: [[Int]]
    /// Per operation: the concurrent ones that its connection orders before it.
    private var predecessors: [[Int]]
    private var visited: [State: [UInt128]] = [:]

    init(_ unsorted: [Operation], clockError: Nanoseconds?) {
        operations = unsorted.indices.sorted { (unsorted[$0].end, $0) < (unsorted[$1].end, $1) }
            .map { unsorted[$0] }
        knownCount = operations.count { !$0.isUnknown }
        self.clockError = clockError
        slots = operations.map { $0.command.keys.reduce(0) { $0 | 1 << $1.slot } }
        concurrent = operations.indices.map { [$0] }
        predecessors = operations.map { _ in [] }
        for later in operations.indices {
            for earlier in (0..<min(later, knownCount)).reversed() {
                guard operations[later].start <= operations[earlier].end else { break }
                concurrent[earlier].append(later)
                if isOrdered(earlier, before: later) { predecessors[later].append(earlier) }
            }
        }
    }

    private func isOrdered(_ earlier: Int, before later: Int) -> Bool {
        guard operations[earlier].exchange.connection == operations[later].exchange.connection,
            operations[earlier].exchange.serial < operations[later].exchange.serial,
            !operations[earlier].isDetached, !operations[later].isDetached
        else { return false }
        let (first, second) = (operations[earlier].command, operations[later].command)
        if first.isBarrier || second.isBarrier { return true }
        // Multi-key reads and other reads do not wait for each other.
        return slots[earlier] & slots[later] != 0
            && (first.isWrite || second.isWrite || first.keys.count + second.keys.count == 2)
    }

    /// Returns false if it has no verdict after `stepsMax` steps.
    mutating func check(stepsMax: Int = 100_000) throws(ClientViolation) -> Bool {
        guard operations.count - knownCount <= UInt128.bitWidth else { return false }
        let cellCount = UInt64.bitWidth - slots.reduce(0, |).leadingZeroBitCount
        var furthest = State(cells: Array(repeating: Cell(), count: cellCount))
        var stack: [Node] = [(furthest, 0)]
        for _ in 0..<stepsMax {
            guard let node = stack.popLast() else { throw violation(at: furthest) }
            if node.state.next == knownCount { return true }
            if node.state.next > furthest.next { furthest = node.state }
            stack += successors(of: node).filter { visit($0) }.reversed()
        }
        return false
    }

    /// False if the state was reached before with no other unknown operations, which leaves at least the same choices.
    private mutating func visit(_ node: Node) -> Bool {
        func add(to sets: inout [UInt128]) -> Bool {
            if sets.contains(where: { $0 & ~node.unknowns == 0 }) { return false }
            sets.append(node.unknowns)
            return true
        }
        return add(to: &visited[node.state, default: []])
    }

    /// The most likely first.
    private func successors(of node: Node) -> [Node] {
        var successors: [Node] = []
        for index in candidates(node) {
            var next = node
            if index < knownCount {
                next.state.markApplied(index)
            } else {
                next.unknowns |= 1 << (index - knownCount)
            }
            var outcomes = outcomes(of: index, on: node.state.cells)
            // Nothing is gained by postponing a read that fits.
            if !operations[index].command.isWrite, outcomes.first == node.state.cells {
                return [next]
            }
            if operations[index].isOptional { outcomes.append(node.state.cells) }
            for cells in outcomes {
                next.state.cells = cells
                successors.append(next)
            }
        }
        return successors
    }

    /// The operations that can be applied now, and that may have to precede the one that ends first.
    private func candidates(_ node: Node) -> [Int] {
        let pending = concurrent[node.state.next].filter {
            $0 < knownCount
                ? !node.state.isApplied($0) : node.unknowns & (1 << ($0 - knownCount)) == 0
        }
        var (relevant, previous) = (slots[node.state.next], UInt64(0))
        while relevant != previous {
            previous = relevant
            for index in pending where slots[index] & relevant != 0 {
                relevant = predecessors[index].reduce(relevant | slots[index]) { $0 | slots[$1] }
            }
        }
        return pending.filter {
            slots[$0] & relevant != 0 && predecessors[$0].allSatisfy(node.state.isApplied)
        }
    }

    /// The cells after the operation, for each choice of expired keys that explains its reply.
    private func outcomes(of index: Int, on cells: [Cell]) -> [[Cell]] {
        let operation = operations[index]
        var choices = [cells]
        for slot in cells.indices where slots[index] & (1 << slot) != 0 {
            guard let expiry = cells[slot].expiry, expiry.lowerBound <= operation.end else {
                continue
            }
            var expired = choices
            for choice in expired.indices { expired[choice][slot].expire() }
            choices = expiry.upperBound < operation.start ? expired : choices + expired
        }
        return choices.compactMap {
            var store = Store($0, during: operation.start...operation.end, clockError: clockError)
            let expected = operation.command.model(&store, operation.observed)
            guard operation.observed == nil || operation.observed == expected else { return nil }
            return operation.isDetached ? cells : store.cells
        }
    }

    private func violation(at state: State) -> ClientViolation {
        let stuck = operations[state.next]
        var store = Store(state.cells, during: stuck.start...stuck.end, clockError: clockError)
        let expected = stuck.command.model(&store, stuck.observed)
        let related = { (index: Int) in slots[index] & slots[state.next] != 0 }
        let earlier = (0..<state.next).filter(related)
        let shown =
            earlier.dropLast(12).filter { operations[$0].command.isWrite }.suffix(4)
            + earlier.suffix(12) + concurrent[state.next].filter(related).prefix(24)
        return ClientViolation(
            .history,
            "not linearizable: \(stuck.exchange.text), expected for example \(expected)"
                + shown.map { "\n    \(operations[$0].exchange.text)" }.joined())
    }
}
