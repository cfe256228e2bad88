// Passes operations on quorum tables between clients, `QuorumRouter` and nodes.

import KVBase
import QuorumCore
import ShardCore
import WireProtocol

extension Router {
    /// The cluster's format version supports quorum tables.
    var knowsQuorumTables: Bool { formatVersion >= .quorumTables }

    /// Submits an operation on one key. A returned error is its response.
    func submit(
        _ goal: QuorumOperation.Goal, _ route: ClusterMap.Route, _ key: UnsafeRawBufferPointer,
        _ destination: Destination
    ) -> DatabaseError? {
        quorum.submit(
            goal, key: key, route: route, for: destination, now: now, core.map,
            into: &quorumEffects)
    }

    /// Submits the request for one page of a scan.
    func submit(
        _ page: PageRequest, _ route: ClusterMap.Route, _ destination: Destination
    ) -> DatabaseError? {
        quorum.submit(
            page, route: route, for: destination, now: now, core.map, into: &quorumEffects)
    }

    public func receiveQuorumResponses(
        from node: NodeID, _ body: UnsafeRawBufferPointer
    ) throws(DatabaseError) {
        tick()
        let wallClock = host.wallClock
        var reader = ByteReader(body)
        while !reader.isAtEnd {
            quorum.receive(
                try QuorumReply(from: &reader), from: node, wallClock: wallClock, now: now,
                core.map, into: &quorumEffects)
        }
    }

    /// Delivers the results of finished operations to their clients.
    func settleQuorumEffects() {
        guard !quorumEffects.isSettled else { return }
        let current = quorumEffects
        quorumEffects = QuorumEffects()
        quorumEffects.requests = current.requests
        if current.wantsMapRefresh { host.refreshMap() }
        if current.wantsNumber { generateNumber() }
        for ending in current.endings {
            answeredKey = ending.key
            // One before it may have ended its client.
            clients[ending.destination.client]?.responses.receive(ending)
            answeredKey = []
        }
    }

    private func generateNumber() {
        guard !isDrawingNumber else { return }
        isDrawingNumber = true
        host.requestSequencerID { [unowned self] number in
            isDrawingNumber = false
            guard let number else { return }
            tick()
            quorum.setNumber(number, now: now, core.map, into: &quorumEffects)
        }
    }

    /// Sends the requests of this turn.
    func flushQuorum() {
        guard !quorumEffects.requests.isEmpty else { return }
        let byNode = Dictionary(grouping: quorumEffects.requests, by: \.node)
        quorumEffects.requests.removeAll(keepingCapacity: true)
        for node in byNode.keys.sorted() { host.send(byNode[node]!.map(\.request), to: node) }
    }
}
