// What passes between programs, and how late.

import KVBase

extension WholeCluster {
    private func delay() -> Nanoseconds {
        .microseconds(50 + networkRandom.below(isDisturbed ? options.delayMicrosMax : 300))
    }

    func isCut(_ from: SimulatedProcess, _ to: SimulatedProcess) -> Bool {
        blocked[from.place][to.place]
    }

    // MARK: Messages

    /// May be lost, come twice, and overtake others: those who talk so are ready for it.
    func post(
        from: SimulatedProcess, to: SimulatedProcess, _ body: @escaping () -> Void
    ) {
        guard !isCut(from, to) else { return }
        if isDisturbed {
            if networkRandom.chance(options.lossPermille, in: 1_000) { return }
            if networkRandom.chance(options.duplicatePermille, in: 1_000) {
                later(delay() + .microseconds(networkRandom.below(100_000)), on: to, body)
            }
        }
        later(delay(), on: to, body)
    }

    // MARK: Connections

    /// Nil when nobody answers.
    func dial(from: SimulatedProcess, to: SimulatedProcess) -> Wire? {
        guard to.isRunning, !isCut(from, to), !isCut(to, from) else { return nil }
        wiresMade += 1
        let wire = Wire(number: wiresMade, from: from, to: to)
        wires.append(wire)
        return wire
    }

    func send(_ wire: Wire, from end: Int, _ body: @escaping () -> Void) {
        guard !wire.isClosed[end], !wire.isStuck[end] else { return }
        let receiver = wire.ends[1 - end]
        guard !isCut(wire.ends[end], receiver) else {
            // It is sent again and again, until somebody gives up.
            wire.isStuck[end] = true
            let patience = Nanoseconds.milliseconds(200 + networkRandom.below(1_500))
            wiresBreakUntil = max(wiresBreakUntil, time + patience.count)
            later(patience) { [self] in close(wire) }
            return
        }
        let due = max(time + delay().count, wire.arrivals[1 - end] + 1)
        wire.arrivals[1 - end] = due
        at(due, on: receiver) {
            if !wire.isClosed[1 - end] { body() }
        }
    }

    /// `end`: who closes it, and so knows. The others hear of it.
    func close(_ wire: Wire, by end: Int? = nil) {
        if let end { wire.isClosed[end] = true }
        for side in 0..<2 where !wire.isClosed[side] {
            let peer = wire.ends[side]
            let isHeard = end.map { !isCut(wire.ends[$0], peer) } ?? true
            let wait = isHeard ? delay() : .seconds(1)
            wiresBreakUntil = max(wiresBreakUntil, time + wait.count)
            later(wait, on: peer) {
                guard !wire.isClosed[side] else { return }
                wire.isClosed[side] = true
                wire.didClose[side]()
            }
        }
        wires.removeAll { $0 === wire }
    }

    /// A process has ended.
    func closeWires(of process: SimulatedProcess) {
        for wire in wires {
            guard let end = wire.ends.firstIndex(where: { $0 === process }) else { continue }
            close(wire, by: end)
        }
    }

    // MARK: Cuts

    /// For a while. A later one takes its place.
    func cut(_ isBlocked: (Int, Int) -> Bool) {
        cutNumber += 1
        let number = cutNumber
        for from in blocked.indices {
            for to in blocked.indices { blocked[from][to] = from != to && isBlocked(from, to) }
        }
        later(.milliseconds(100 + disturbanceRandom.below(4_000))) { [self] in
            if number == cutNumber { healLinks() }
        }
    }

    func healLinks() {
        for from in blocked.indices {
            for to in blocked.indices { blocked[from][to] = false }
        }
    }
}
