// Starts a simulated fleet from a copy of a real cluster.

import ControllerCore
import KVBase
import ShardCore

extension SimulatedFleet {
    /// Loads the nodes, groups and traffic that the controller of `copy` knew.
    mutating func load(_ copy: ClusterCopy) {
        // For look-up only.
        var heartbeats: [NodeID: NodeHeartbeat] = [:]
        for member in copy.members { heartbeats[member.heartbeat.node] = member.heartbeat }
        for node in controller.nodes.elements {
            let record = node.record
            let disks =
                heartbeats[record.id]?.disks
                ?? (0..<record.diskCount).map {
                    DiskReport(
                        path: "disk-\($0)", state: .healthy, totalBytes: 0, freeBytes: 0,
                        dataBytes: 0)
                }
            let index = add(
                name: record.name, zone: record.zone, isSpare: record.isSpare,
                rpcAddress: record.rpcAddress, adminAddress: record.adminAddress, disks: disks)
            model.admit(index, as: record.id, cluster: controller.cluster)
            if heartbeats[record.id] == nil { model.stop(index) }
        }
        model.traffic = Traffic(controller.shards.elements, copy.members.map(\.heartbeat))
        for status in controller.groups.elements { load(status.record, heartbeats) }
        for incoming in copy.members.flatMap(\.heartbeat.copies) {
            guard let shard = controller.shards[incoming.shard], shard.epoch == incoming.epoch,
                controller.tables[shard.table]?.state != .restoring
            else { continue }
            let bytes = model.traffic?.bytes(of: shard.id) ?? 0
            let left = incoming.isWhole ? 0 : bytes - min(incoming.bytes, bytes)
            let rest = model.startCopy(left, at: model.timings?.shard)
            model.groups.update(shard.group) { $0.startImport(of: shard, rest) }
        }
        model.calibrateDisks()
    }

    private mutating func load(_ record: Group, _ heartbeats: [NodeID: NodeHeartbeat]) {
        var group = SimulatedGroup(record.id, voters: record.placements)
        // A replacement that has reached one of these steps has already created an additional replica.
        let replacement = controller.storedOperations.map(\.record).first {
            $0.group == record.id && $0.work == nil
                && [.adding, .catchingUp, .swapping, .retracting].contains($0.step)
        }
        let incoming = replacement?.new
        var leader: (node: Int, replica: ReplicaID)?
        for placement in record.placements + (incoming.map { [$0] } ?? []) {
            guard let node = model.indexOfNode[placement.node] else { continue }
            let report = heartbeats[placement.node]?.replicas.first {
                $0.replica == placement.replica
            }
            // Failed replicas are left out. A replica without a report is kept if its node is stopped, and will return
            // with its data, or if it is new, and will appear in the next heartbeat.
            guard
                report.map({ $0.state != .failed })
                    ?? (!model.nodes[node].isRunning || placement == incoming)
            else { continue }
            // A replica that is rebuilt on the same node takes the place of the lost one.
            if let lost = model.nodes[node].replica(of: record.id), lost.id != placement.replica {
                model.nodes[node].remove(lost.id)
            }
            try? model.nodes[node].create(
                SimulatedReplica(placement.replica, of: record, disk: placement.disk))
            guard let report else { continue }
            group.term = max(group.term, report.term)
            group.index = max(group.index, report.lastIndex)
            if report.role == .leader, report.isServing { leader = (node, placement.replica) }
            for member in report.members where member.replica == incoming?.replica {
                guard let incoming, member.role == .learner else { continue }
                let bytes = model.traffic?.bytes(of: record.id) ?? 0
                let left = member.match == .none ? bytes - min(member.snapshotBytes ?? 0, bytes) : 0
                group.learners = [
                    .init(place: incoming, copy: model.startCopy(left, at: model.timings?.replica))
                ]
            }
        }
        // Only a leader reports learners, and the group may currently have none.
        if let incoming, replacement?.step == .catchingUp, group.learners.isEmpty {
            let copy = model.startCopy(
                model.traffic?.bytes(of: record.id) ?? 0, at: model.timings?.replica)
            group.learners = [.init(place: incoming, copy: copy)]
        }
        // The new replica has caught up, and may be a voter already. The controller repeats the membership change.
        if let incoming, replacement?.step == .swapping, group.learners.isEmpty {
            let bytes = model.traffic?.bytes(of: record.id) ?? 0
            group.learners = [.init(place: incoming, copy: .complete(bytes))]
        }
        model.groups.set(group, for: record.id)
        if let leader { model.setLeader(leader.replica, of: record.id, on: leader.node) }
        model.checkQuorum(record.id)
    }

    /// The time after which a new controller knows which nodes will not reconnect.
    static func settling(_ settings: ControllerSettings) -> Nanoseconds {
        max(settings.nodeDownAfter, settings.takeOverGrace) + .seconds(1)
    }

    /// Starts the simulated controller, registers all running nodes, and advances time until it knows which nodes are
    /// down. The simulated wall clock then equals the time at which the cluster was copied.
    mutating func begin() {
        sendClock()
        step("start", .start)
        rejoin()
        let end = now + Self.settling(controller.settings)
        while now < end, failure == nil { pass(min(Self.tickInterval, end - now)) }
    }

    /// Registers all running nodes with a new controller. Two of them also report the stopped nodes as unreachable.
    mutating func rejoin() {
        register()
        beat("heartbeat")
        let live = model.nodes.filter { $0.isRunning }.prefix(2).map(\.link)
        for dead in nodes where !dead.isRunning && dead.id != .none {
            for connection in live { step("unreachable", .unreachable(connection, node: dead.id)) }
        }
    }
}
