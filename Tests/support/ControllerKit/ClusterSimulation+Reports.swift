// Sends the fleet's heartbeats, with injected faults and what the fleet does not model.

import KVBase
import NodeCore
import ShardCore

@testable import ControllerCore
@testable import FleetCore

extension ClusterSimulation {
    /// Heartbeats of the leader after which a reachable learner has caught up.
    static let catchUpBeats = 3

    func beat(_ index: Int) {
        guard shells[index].isAdmitted, let connection = shells[index].connection else { return }
        fill(index)
        if random.chance(lostPerMille, in: 1_000) {
            fleet.nodes[index].sequence += 1
            return
        }
        let led = nodes[index].leads
        for group in led { feedLearners(of: group, from: index) }
        var heartbeat = fleet.heartbeat(of: index)
        faults[index].apply(to: &heartbeat, isFull: nodes[index].isFull)
        for slot in heartbeat.replicas.indices where heartbeat.replicas[slot].role == .leaderless {
            heartbeat.replicas[slot].ranges = reports(
                of: heartbeat.replicas[slot].replica, at: index)
        }
        heartbeat.shards = sizes(of: led)
        heartbeat.load = load(of: led)
        if !faults[index].blockedGroups.isEmpty {
            heartbeat.load = heartbeat.load ?? LoadReport(groups: [], shards: [])
            heartbeat.load?.blockedGroups = faults[index].blockedGroups
        }
        addProgress(to: &heartbeat.copies, of: led)
        if isSilentAboutMoves { (heartbeat.copies, heartbeat.digests) = ([], []) }
        heartbeat.copies += refills(of: shells[index])
        heartbeat.marked = shells[index].formatVersions.marked
        if !options.tellsSilence { heartbeat.silentFollowers = nil }
        if options.backsUpData { heartbeat.backup = backup(of: index) }
        schedule(.microseconds(200), .toController(.heartbeat(connection, heartbeat), life: life))
    }

    /// Everything is uploaded at once, unless uploads fail.
    private func backup(of index: Int) -> BackupReport {
        let faults = faults[index]
        return BackupReport(
            assignments: (shells[index].assignments ?? []).map { assignment in
                let own = nodes[index].replica(of: assignment.group)?.log
                return UploadReport(
                    group: assignment.group, number: assignment.number,
                    stored: faults.backupFailsSince == nil
                        ? own?.lastIndex ?? .none : assignment.stored,
                    storedTerm: own?.lastTerm ?? .none,
                    lag: faults.backupFailsSince.map { now - $0 } ?? .zero,
                    gap: faults.hasBackupGap ? LogIndex(1) : .none,
                    pagesDue: faults.hasBackupGap ? 1 : 0)
            })
    }

    private func feedLearners(of id: GroupID, from index: Int) {
        guard let group = fleet.groups[id], let own = nodes[index].replica(of: id) else { return }
        for (position, learner) in group.learners.enumerated() {
            guard let (node, slot) = fleet.locate(learner.place, of: id), !nodes[node].isDeaf,
                nodes[node].side == nodes[index].side
            else { continue }
            fleet.nodes[node].replicas[slot].log = own.log
            let beats = min(learnerBeats[learner.place.replica, default: 0] + 1, Self.catchUpBeats)
            learnerBeats[learner.place.replica] = beats
            if beats == Self.catchUpBeats {
                fleet.groups.update(id) { $0.learners[position].copy = .complete(0) }
            }
        }
    }
}
