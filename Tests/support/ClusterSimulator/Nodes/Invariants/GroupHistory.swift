// The replication invariants of one group, checked after every step and batch of its replicas.

import KVBase
import NodeCore
import ShardCore

@testable import NodeRuntime
@testable import ReplicationCore
@testable import SimulationKit

final class GroupHistory {
    /// As of the newest entry that any replica has applied.
    private(set) var state = GroupState(membership: .empty)
    private var checkers = Checkers()
    /// Of the state at the end of each batch.
    private var digests: [LogIndex: UInt64] = [:]
    /// The highest term in which a replica has sent a vote or an acknowledgement.
    var promisedTerms: [ReplicaID: Term] = [:]

    /// `isNewLeader`: this step has elected it.
    func checkStep(of replica: GroupReplica, isNewLeader: Bool) throws(Violation) {
        let (id, term) = (replica.id, replica.core.term)
        guard term >= promisedTerms[id] ?? .none else {
            throw Violation(description: "it forgot a term in which it voted or acknowledged")
        }
        for persist in replica.raft.effects.persists {
            for entry in persist.entries {
                let previous = replica.core.log.term(at: entry.index.previous()) ?? .none
                try checkers.appended(entry, previousTerm: previous, by: id)
            }
        }
        for entry in replica.raft.effects.committed { try checkers.committed(entry, at: id) }
        for (target, message) in replica.raft.effects.messages {
            try check(message, from: id, to: target)
        }
        if isNewLeader { try checkers.leads(id, in: term, log: Self.terms(in: replica.core)) }
        if replica.isLeader { checkers.leaderCommitted(replica.core.commit, in: term) }
    }

    /// `applied`: a replica's state after a batch.
    func checkBatch(leaving applied: GroupState) throws(Violation) {
        // A new replica starts with the membership of its creation, not that of the first entry.
        var compared = applied
        compared.membership = .empty
        var writer = ByteWriter()
        compared.encode(into: &writer)
        writer.write(applied.floor)
        let digest = writer.bytes.withUnsafeBytes { stableHash($0) }
        let index = applied.applied.index
        guard digests.updateValue(digest, forKey: index) ?? digest == digest else {
            throw Violation(
                description: "its state at entry \(index) differs from another replica's")
        }
        if index > state.applied.index { state = applied }
    }

    private func check(_ message: Message, from id: ReplicaID, to target: ReplicaID)
        throws(Violation)
    {
        switch message {
        case .voteResponse(let term, false, true, _): try checkers.voted(id, for: target, in: term)
        case .appendResponse(_, true, _, _): break
        default: return
        }
        promisedTerms[id] = max(promisedTerms[id] ?? .none, message.term)
    }

    private static func terms(in core: ReplicationCore.Replica) -> StoredLog {
        var log = StoredLog(compacted: core.compacted)
        while case let index = log.last.index.next(), let term = core.log.term(at: index) {
            log.entries.append(LogEntry(term: term, index: index, kind: .noop, payload: []))
        }
        return log
    }
}
