/// Commands fail only during faults, or for a documented reason.
enum AvailabilityChecker {
    static func check(_ pipeline: [Exchange], _ faults: FaultTimeline) throws(ClientViolation) {
        for (index, exchange) in pipeline.enumerated() where exchange.result == nil {
            let (command, code) = (exchange.command, exchange.reply?.errorCode)
            if code != nil, code == command.refusal { continue }
            let excuse: ClusterCondition = command.level == .needsEveryReplica ? .failover : .faulty
            if faults.worst(from: exchange.start, to: exchange.end) >= excuse { continue }
            if command.level == .needsEveryReplica, command.words.contains("ACKS") {
                let (start, end) = (exchange.start, exchange.end)
                // Neither a router nor a leader transfer waits for a snapshot indefinitely.
                if code == "UNKNOWN", faults.hasSnapshotWait(from: start, to: end) { continue }
                // With a tiny `log.retain`, a healthy voter can fall behind the log. The leader then refuses these writes.
                if code == "TRYAGAIN", faults.hasVoterSnapshot(from: start, to: end) { continue }
            }
            if code == "UNAVAILABLE",
                pipeline[(index + 1)...].contains(where: { mayOvertake($0, exchange) })
            {
                continue
            }
            if code == "UNAVAILABLE",
                faults.worst(from: exchange.start, to: exchange.end) >= .failover,
                pipeline[..<index].contains(where: { holdsUp($0, exchange) })
            {
                continue
            }
            throw ClientViolation(.service, "failure without a fault: \(exchange.text)")
        }
    }

    /// A put that keeps conflicts is sent to one owner only. If that owner hangs, so do the commands behind the put.
    private static func holdsUp(_ earlier: Exchange, _ later: Exchange) -> Bool {
        earlier.isUnknown && earlier.command.level == .needsEveryReplica
            && !earlier.command.words.contains("ACKS") && later.start < earlier.end
            && earlier.command.keys.contains(where: later.command.keys.contains)
    }

    /// A command that a node refused is not retried after a later write to its key.
    private static func mayOvertake(_ later: Exchange, _ earlier: Exchange) -> Bool {
        later.command.isWrite && !later.command.isBarrier && later.start < earlier.end
            && (later.result != nil || later.isUnknown)
            && later.command.keys.contains { key in
                earlier.command.keys.contains {
                    $0 == key || ($0.table == key.table && key.mayBeInline)
                }
            }
    }
}
