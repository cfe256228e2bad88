// Damage done to the replicas of one node, tracked until the cluster has repaired it.

import EventLoop
import KVBase
import NodeCore
import ReplicationCore
import ShardCore

@testable import NodeRuntime

final class ReplicaDamage {
    private static let copyInterval = Nanoseconds.seconds(3)

    private let disks: [SimulatedDisk]
    private let keepsEngineCopies: Bool
    /// By disk. Each closure restores a copy.
    private var engineCopies: [[EngineKind: () -> Void]] = []
    private(set) var failedDisk: Int?
    private var stopped: Set<ReplicaID> = []
    private var affected: [(group: GroupID, id: ReplicaID, applied: LogIndex)] = []

    init(disks: [SimulatedDisk], keepsEngineCopies: Bool) {
        self.disks = disks
        self.keepsEngineCopies = keepsEngineCopies
    }

    func didRecover(_ server: NodeServer) {
        for replica in server.replicas.elements where stopped.contains(replica.id) { stop(replica) }
        guard keepsEngineCopies else { return }
        server.loop.schedule(after: Self.copyInterval, repeating: Self.copyInterval) { [self] in
            engineCopies = disks.map { [.lsm: $0.copyEngine(.lsm), .btree: $0.copyEngine(.btree)] }
        }
    }

    func stop(_ replica: GroupReplica) {
        if stopped.insert(replica.id).inserted { track(replica) }
        replica.stop(because: "a record is damaged")
    }

    func failDisk(of replica: GroupReplica, byCorruption: Bool) {
        let disk = disks[replica.disk.index]
        if byCorruption { disk.isCorrupt = true } else { disk.device.isBroken = true }
        failedDisk = replica.disk.index
    }

    /// Call when the node has exited.
    func replaceFailedDisk(of server: NodeServer) {
        guard let index = failedDisk.take() else { return }
        for replica in server.replicas.elements where replica.disk.index == index { track(replica) }
        disks[index].wipe()
        engineCopies = []
    }

    /// Restoring it affects every replica in the same engine.
    func takeEngineCopy(of replica: GroupReplica) -> (() -> Void)? {
        guard !engineCopies.isEmpty else { return nil }
        for other in replica.services.replicas.elements
        where other.store.engine === replica.store.engine {
            track(other)
        }
        return exchange(&engineCopies, with: [])[replica.disk.index][replica.store.engineKind]
    }

    /// A replica is repaired once it has caught up or has been replaced.
    func isUnrepaired(on server: NodeServer?, _ invariants: ReplicaInvariants) -> Bool {
        affected.removeAll { group, id, applied in
            let isMember = invariants.state(of: group)?.membership.contains(id)
            guard let server else { return isMember == false }
            guard let replica = server.replicas[group], replica.id == id else {
                return isMember != true
            }
            return !replica.isFailed && !replica.core.hasLostEntries && !replica.core.isRolledBack
                && replica.core.applied >= applied
        }
        return !affected.isEmpty || failedDisk != nil
    }

    private func track(_ replica: GroupReplica) {
        affected.append((replica.group, replica.id, replica.core.applied))
    }
}
