// Decides which failures count against a node, and stores and logs its probation.

import GrayFailures
import KVBase
import ShardCore

extension Controller {
    /// Records that the node lost its connection, fell silent or became degraded.
    mutating func recordFailure(of id: NodeID, now: Instant) {
        guard settings.detectsGrayFailures, let node = nodes[id] else { return }
        guard !node.isInMaintenance else { return excuse([id], now: now) }
        nodes.update(id) { $0.probation.recordFailure(now: now) }
        let running = nodes.pulses.elements.lazy.filter { !$0.isDown }
        let failed: [Pulse] = running.filter { pulse in
            pulse.failedAt.map { now - $0 <= Probation.coincidence } ?? false
        }
        // If no other node is heard either, the controller itself was stalled or cut off.
        let hearsOthers = running.contains {
            $0.node != id && (now - $0.lastHeard) * 2 <= settings.nodeSuspectAfter
        }
        if !hearsOthers || failed.count > max(1, running.count / 3) {
            excuse(failed.map(\.node), now: now)
        }
    }

    mutating func excuse(_ ids: [NodeID], now: Instant) {
        for id in ids { nodes.update(id) { $0.probation.excuse(now: now) } }
    }

    mutating func advanceProbation(
        of id: NodeID, now: Instant, into effects: inout ControllerEffects
    ) {
        guard let node = nodes[id] else { return }
        var probation = node.probation
        let change = probation.advance(now: now, isDegraded: node.isSlow) {
            peers(of: node).compactMap { nodes[$0]?.probation.score }.upperMedian ?? 0
        }
        apply(probation, change, to: node, now: now, into: &effects)
    }

    /// Keeps the nodes whose network is at fault on probation.
    mutating func judgeNetwork(now: Instant, into effects: inout ControllerEffects) {
        guard settings.detectsGrayFailures else { return }
        let pulses = nodes.pulses
        guard network.judge(now: now, nodes: { pulses.elements.map(\.node) }) else { return }
        for fault in network.faults.elements {
            guard let node = nodes[fault.node], !node.isInMaintenance else { continue }
            var probation = node.probation
            let change = probation.noteNetworkFault(now: now)
            apply(probation, change, to: node, now: now, into: &effects)
        }
    }

    mutating func forgetLinks(of id: NodeID, now: Instant) {
        let all = nodes.pulses.elements.map(\.node)
        network.forget(id, among: all, now: now)
    }

    private mutating func apply(
        _ probation: Probation, _ change: Probation.Change?, to node: NodeStatus, now: Instant,
        into effects: inout ControllerEffects
    ) {
        let id = node.record.id
        nodes.update(id) { $0.probation = probation }
        if formatVersion >= .storedProbation, probation.record != node.probation.record {
            store(transaction(saving: probation, of: id), then: .nothing, into: &effects)
        }
        guard let change else { return }
        let evidence = network.faults[id].map { ": " + $0.evidence { name($0) } } ?? ""
        let text =
            switch change {
            case .imposed(let term):
                "\(node.record.name) is on probation for \(RuntimeSetting.written(term)), "
                    + "after \(probation.summary)\(evidence)"
            case .ended: "the probation of \(node.record.name) has ended: no further failure"
            }
        decide(
            text, event: .plain(probation.isActive ? .probationStarted : .probationEnded),
            nodes: [id], now: now, into: &effects)
    }

    /// Also forgets the node's failures: the operator has removed their cause.
    mutating func endProbation(
        of name: String, _ request: RequestID, now: Instant, into effects: inout ControllerEffects
    ) throws(DatabaseError) {
        let node = try find(node: name)
        guard node.probation.isActive else {
            throw DatabaseError(
                .refused,
                "\(name) is not on probation (the restriction of a node that failed "
                    + "repeatedly)")
        }
        nodes.update(node.record.id) { $0.probation = Probation() }
        forgetLinks(of: node.record.id, now: now)
        decide(
            "the probation of \(name) has ended: \(OperationRecord.operatorReason)",
            event: .plain(.probationEnded),
            nodes: [node.record.id], now: now, into: &effects)
        store(
            transaction(saving: Probation(), of: node.record.id),
            then: .nodeChanged(.probationEnded, request), into: &effects)
    }

    /// The transaction is empty below format version 6.
    func transaction(saving probation: Probation, of id: NodeID) -> MetadataTransaction {
        var transaction = MetadataTransaction()
        guard formatVersion >= .storedProbation else { return transaction }
        if probation.record.isEmpty {
            transaction.changes = [.delete(key: StoreKey.probation(id))]
        } else {
            transaction.put(StoreKey.probation(id)) { probation.record.encode(into: &$0) }
        }
        return transaction
    }
}
