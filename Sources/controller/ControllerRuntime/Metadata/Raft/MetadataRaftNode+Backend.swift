// Makes the embedded Raft group a `MetadataBackend`.

import AdminAPI
import ClusterReports
import EventLoop
import HealthCore
import KVBase
import MetadataCore
import MetadataStore
import ReplicationCore
import WireProtocol

extension MetadataRaftNode: MetadataBackend {
    var metadata: (any MetadataStore)? { store }
    var state: RevisionedState? { store?.state }
    var cluster: UInt64 { identity?.cluster ?? 0 }
    var clusterCandidate: UInt64 { cluster }
    var helloNode: NodeID { NodeID(identity?.replica.rawValue ?? 0) }

    /// The metadata group's Raft term while this controller's replica is its serving leader; nil otherwise.
    var leadership: UInt64? {
        guard let replica, replica.isServing else { return nil }
        return replica.core.term.rawValue
    }

    func isAlone(at now: Instant) -> Bool { replica?.isAlone(at: now) ?? false }

    var leader: (name: String, address: String)? {
        guard replica?.isLeader != true || resourceShortage == nil else { return nil }
        return leadingMember.map { ($0.name, $0.address) }
    }

    /// Only the nodes can reveal a rollback of the embedded store.
    var isHistoryLost: Bool { false }

    var obstacle: String? {
        guard replica == nil else { return resourceShortage?.message }
        return "it is not a member of the controllers yet"
            + (waitReason.isEmpty ? "" : ": \(waitReason)")
    }

    /// Reads the local replica, which is the store itself in this backend.
    func readStored(
        _ prefixes: [Bytes],
        _ completion: @escaping (Result<[MetadataRecord], DatabaseError>) -> Void
    ) {
        completion(.success(prefixes.flatMap { state?.range(prefix: $0) ?? [] }))
    }

    func updateMetrics() { metrics.update(replica, reachable: reachableCount) }

    /// Starts transferring the metadata group's leadership to the live voter with the least lag. Returns false if this
    /// controller is not the leader, or no other voter is live.
    func handOver() -> Bool {
        guard let replica, replica.isLeader else { return false }
        let voters = replica.core.membership.voters.map(\.replica)
        let successor =
            voters.compactMap { voter -> (ReplicaID, UInt64)? in
                guard voter != replica.id,
                    let seen = replica.progress(of: voter, now: loop.now), seen.isLive
                else { return nil }
                return (voter, seen.lag)
            }.min { $0.1 < $1.1 }
        guard let successor else { return false }
        store?.handle(.replication(.transferLeadership(to: successor.0)))
        return true
    }

    // MARK: Views

    func controllerViews(acting term: UInt64?, admin: String) -> [ControllerView] {
        guard let replica else { return [] }
        return replica.image.roster.members.map { member in
            let isOwn = member.replica == replica.id
            let seen = replica.isLeader ? replica.progress(of: member.replica, now: loop.now) : nil
            return ControllerView(
                name: member.name, rpc: member.address,
                admin: isOwn
                    ? admin
                    : links[member.replica]?.peer?.addresses.first ?? "",
                isActive: isOwn && term != nil,
                term: isOwn ? term ?? 0 : 0,
                role: role(of: member.replica, replica),
                reachable: isReachable(member.replica),
                lag: seen?.lag ?? 0, state: state(of: member, replica),
                problem: isOwn ? nil : problem(of: member))
        }
    }

    /// Describes what is wrong with a member: a controller of its name belongs to another Raft group, or the connection
    /// to it has failed. Nil if neither applies.
    private func problem(of member: ControllerMember) -> String? {
        if let stray = strays(now: loop.now).first(where: { $0.place.name == member.name }) {
            let finding = describe(stray).finding(seenBy: settings.name)
            return "\(finding.text): \(finding.advice)"
        }
        guard let link = links[member.replica], !link.isIntroduced else { return nil }
        return link.lastError?.message
    }

    func strayControllers(now: Instant) -> [StrayController] { strays(now: now).map(describe) }

    private func describe(_ stray: Stray) -> StrayController {
        StrayController(
            name: stray.place.name, address: stray.place.address, isNewer: stray.isNewer)
    }

    private func role(of member: ReplicaID, _ replica: MetadataReplica) -> String {
        if member == replica.id { return MetadataRaftMetrics.name(replica.core.role) }
        if member == replica.core.leader { return "leader" }
        return replica.core.membership.isVoter(member) ? "follower" : "learner"
    }

    private func state(of member: ControllerMember, _ replica: MetadataReplica) -> String {
        if member.isLeaving { return "leaving" }
        if member.isJoined, let link = links[member.replica], !link.isIntroduced,
            link.peer?.node == NodeID.none
        {
            return "empty"
        }
        return replica.core.membership.isVoter(member.replica) ? "member" : "joining"
    }

    func controllersView(acting term: UInt64?, admin: String) -> ControllersView {
        let replica = replica
        return ControllersView(
            name: settings.name, rpc: settings.address,
            role: replica.map { MetadataRaftMetrics.name($0.core.role) } ?? "empty",
            term: replica?.core.term.rawValue ?? 0, form: "\(MetadataBackendKind.embedded)",
            isActive: term != nil, obstacle: obstacle,
            leader: Nullable(leadingMember?.name),
            applied: replica?.image.position.index.rawValue ?? 0,
            commit: replica?.core.commit.rawValue ?? 0,
            controllers: controllerViews(acting: term, admin: admin))
    }
}
