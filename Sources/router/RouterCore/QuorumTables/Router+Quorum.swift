// Passes operations on quorum tables between clients, `QuorumRouter` and nodes.

import KVBase
import QuorumCore

extension Router {
    public func receiveQuorumResponses(
        from node: NodeID, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        tick()
        let wallClock = host.clusterNanoseconds
        var reader = ByteReader(body)
        while !reader.isAtEnd {
            quorum.receive(
                try QuorumReply(from: &reader), from: node, wallClock: wallClock, now: now,
                core.map, into: &quorumEffects)
        }
    }

    /// Carries out the pending effects of `QuorumRouter`: delivers results to their clients, and asks for a newer map
    /// or a sequencer ID if needed. Requests to replicas are left for `flushQuorum`.
    func settleQuorumEffects() {
        guard !quorumEffects.isSettled else { return }
        let current = quorumEffects
        quorumEffects = QuorumEffects()
        quorumEffects.requests = current.requests
        if current.wantsMapRefresh { host.refreshMap() }
        if current.wantsNumber { generateNumber() }
        for ending in current.endings {
            answeredKey = ending.key
            // Handling an earlier result may have closed this client's session.
            clients[ending.destination.client]?.responses.receive(ending)
            answeredKey = []
        }
    }

    private func generateNumber() {
        guard !isRequestingNumber else { return }
        isRequestingNumber = true
        host.requestSequencerID { [unowned self] number in
            isRequestingNumber = false
            guard let number else { return }
            tick()
            quorum.setNumber(number, now: now, core.map, into: &quorumEffects)
        }
    }

    /// Sends this turn's requests on quorum tables, grouped by node.
    func flushQuorum() {
        guard !quorumEffects.requests.isEmpty else { return }
        let byNode = Dictionary(grouping: quorumEffects.requests, by: \.node)
        quorumEffects.requests.removeAll(keepingCapacity: true)
        for node in byNode.keys.sorted() { host.send(byNode[node]!.map(\.request), to: node) }
    }
}
