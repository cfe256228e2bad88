// The heartbeats of simulated nodes.

import KVBase
import ShardCore

extension Fleet {
    public mutating func heartbeat(of index: Int) -> NodeHeartbeat {
        nodes[index].sequence += 1
        nodes[index].latestDisks = disks(of: index)
        let led = nodes[index].leads
        var heartbeat = NodeHeartbeat(
            node: nodes[index].id, incarnation: nodes[index].incarnation,
            sequence: nodes[index].sequence, mapRevision: .none, loopDelay: .zero,
            disks: nodes[index].latestDisks, replicas: [],
            shards: traffic?.takeSizes(of: led) ?? [],
            silentFollowers: [])
        heartbeat.load = traffic?.load(of: heartbeat.node, leading: led)
        if heartbeat.load != nil, let since = links.beginReport(of: index, now: now) {
            heartbeat.load?.links = links.report(
                of: index, since: since, partners: partners(of: index), among: nodes, now: now)
        }
        addReplicas(of: index, to: &heartbeat)
        return heartbeat
    }

    /// Returns the indexes of the nodes that this node replicates with: the leaders of its groups, and the members of
    /// the groups that it leads.
    private func partners(of node: Int) -> [Int] {
        nodes[node].replicas.compactMap { groups[$0.group] }.flatMap { group -> [Int] in
            guard let leader = group.leaderNode else { return [] }
            return leader == node ? group.members.compactMap { indexOfNode[$0.node] } : [leader]
        }
    }

    private func addReplicas(of node: Int, to heartbeat: inout NodeHeartbeat) {
        heartbeat.replicas.reserveCapacity(nodes[node].replicas.count)
        for replica in nodes[node].replicas {
            let group = groups[replica.group] ?? SimulatedGroup(replica.group, voters: [])
            var report = report(of: replica, in: group, on: node)
            if report.isServing {
                report.members.reserveCapacity(group.voters.count)
                for voter in group.voters {
                    let host = locate(voter, of: group.id)?.node
                    if host.map({ nodes[$0].side }) != nodes[node].side {
                        heartbeat.silentFollowers?.append(voter.replica)
                    }
                    let isDeaf = host.map { $0 != node && nodes[$0].isDeaf } ?? false
                    let match =
                        report.lastIndex.rawValue - group.backlogs[voter.replica, default: 0]
                    report.members.append(
                        MemberReport(
                            replica: voter.replica, role: .voter,
                            match: isDeaf ? .none : LogIndex(match), snapshotBytes: nil))
                }
                for learner in group.learners {
                    report.members.append(learner.report(last: report.lastIndex, now: now))
                }
                for copy in group.imports { heartbeat.copies.append(copy.report(now: now)) }
            }
            heartbeat.replicas.append(report)
            heartbeat.digests += replica.digests
        }
        heartbeat.copies.sort { $0.shard < $1.shard }
    }

    private func report(
        of replica: SimulatedReplica, in group: SimulatedGroup, on node: Int
    ) -> ReplicaReport {
        guard replica.isRaftGroup else {
            return ReplicaReport(
                group: group.id, replica: replica.id, role: .leaderless, state: .active,
                term: .none,
                lastTerm: Term(1), lastIndex: LogIndex(1), commit: .none, applied: .none,
                leader: .none, isServing: false)
        }
        let log = log(of: replica, in: group)
        let isLeader = group.leader == replica.id
        let isRestoring = group.learner(replica.id)?.snapshotBytes(now) != nil
        return ReplicaReport(
            group: group.id, replica: replica.id,
            role: isLeader ? .leader : group.isVoter(replica.id) ? .follower : .learner,
            state: nodes[node].hasFailedDisks ? .failed : isRestoring ? .restoring : .active,
            term: log.term, lastTerm: log.lastTerm, lastIndex: log.lastIndex, commit: log.lastIndex,
            applied: group.hasData(replica.id, now: now) ? group.lastIndex(of: replica.id) : .none,
            leader: leader(of: group, seenFrom: node), isServing: isLeader)
    }

    mutating func disks(of node: Int) -> [DiskReport] {
        let bytes = bytesPerDisk(of: node)
        return nodes[node].disks(holding: bytes)
    }

    /// Records the replicas' current sizes as the baseline that the initial disk reports already include.
    public mutating func calibrateDisks() {
        for node in nodes.indices { nodes[node].bytesBefore = bytesPerDisk(of: node) }
    }

    private mutating func bytesPerDisk(of node: Int) -> [UInt64] {
        var perDisk = [UInt64](repeating: 0, count: nodes[node].disks.count)
        guard traffic != nil else { return perDisk }
        for replica in nodes[node].replicas where Int(replica.disk) < perDisk.count {
            perDisk[Int(replica.disk)] += bytes(of: replica)
        }
        return perDisk
    }

    /// Returns the size of a replica. For a learner, that is what it has received so far.
    mutating func bytes(of replica: SimulatedReplica) -> UInt64 {
        if let learner = groups[replica.group]?.learner(replica.id) {
            return learner.copy.bytes(now)
        }
        return traffic?.bytes(of: replica.group) ?? 0
    }
}
