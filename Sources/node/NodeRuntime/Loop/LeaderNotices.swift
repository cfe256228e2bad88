import KVBase
import NodeCore
import RPC
import ReplicationCore
import ShardCore
import WireProtocol

/// Keeps the connected routers informed of the groups that this node leads.
struct LeaderNotices {
    let context: NodeContext
    let replicas: GroupReplicas
    let sessions: RouterSessions
    let costs: RequestCosts

    func openSession(_ connection: RPCConnection) -> RouterSession {
        let session = sessions.open(connection)
        for replica in replicas.elements where replica.isRaftGroup && replica.raft.isServing {
            sendLeader(to: session, replica)
        }
        return session
    }

    /// Tells the connected routers at once that `replica` is its group's serving leader, and requests a heartbeat to
    /// tell the controllers.
    func announce(_ replica: GroupReplica) {
        for session in sessions.all { sendLeader(to: session, replica) }
        context.reportSoon()
    }

    /// Tells the routers again which of `candidates` lead.
    func remindRouters(of candidates: [GroupReplica]) {
        let now = context.now
        let leaders = candidates.filter {
            $0.isLeader && $0.isRaftGroup && !$0.isFailed
                && ($0.core.isAsleep || $0.core.holdsLease(at: now))
        }
        for session in sessions.all where !session.connection.isCongested {
            if costs.isMeasuring { session.announceCosts() }
            for replica in leaders { sendLeader(to: session, replica) }
        }
    }

    private func sendLeader(to session: RouterSession, _ replica: GroupReplica) {
        let leader = GroupLeader(
            group: replica.group, term: replica.core.term, node: context.cluster.node)
        session.connection.send(.leaderNotice) { leader.encode(into: &$0) }
    }

    /// Reports the outcomes of writes that were sent to a former leader. A replica that does not lead in the inquiry's term,
    /// or has not applied its predecessors' entries yet, stays silent, and the router asks again.
    func respond(_ inquiry: WriteInquiry, on connection: RPCConnection) {
        guard let replica = replicas[inquiry.group], !replica.isFailed, replica.core.canPropose,
            replica.core.term == inquiry.term
        else { return }
        // A decided commit will take effect. The router asks again, and gets the result once it is finished.
        let store = replica.store
        let incomplete = store.lockedShards.compactMap { store.state.shards[$0]?.commit }
            .filter { $0.decision != nil && $0.number?.router == inquiry.router }.map(
                \.number?.serial)
        var fates = zip(inquiry.writes, replica.writes.settledWrites.fates(of: inquiry))
            .filter { !incomplete.contains($0.0.serial) }.makeIterator()
        var next = fates.next()
        while next != nil {
            connection.send(.writeOutcomes) { writer in
                writer.write(inquiry.group)
                writer.write(inquiry.term)
                let start = writer.count
                // The rest of the frame must hold the largest response.
                while let (write, fate) = next, writer.count - start < Limits.pieceBytesMax / 2 {
                    writer.write(fate, of: write)
                    next = fates.next()
                }
            }
        }
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ fate: SettledWrites.Fate, of write: WriteInquiry.Write) {
        let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
        var previous: SettledWrites.PreviousRecord?
        self.write(write.serial)
        switch fate {
        case .never: writeResponse(token: write.token, error: .unavailable, payload: nothing)
        case .unknown: writeResponse(token: write.token, error: .unknownOutcome, payload: nothing)
        case .ended(let outcome):
            let payload = outcome.error.map { Bytes($0.message.utf8) } ?? outcome.response
            payload.withUnsafeBytes {
                writeResponse(
                    token: write.token, error: outcome.error?.code,
                    flags: outcome.found ? .found : [], sequencer: outcome.sequencer, payload: $0)
            }
            if write.wantsPrevious { previous = outcome.previous }
        }
        self.write(UInt8(previous?.headByteCount ?? 0))
        guard let previous else { return }
        self.write(previous.sequencer)
        self.write(previous.value)
    }
}
