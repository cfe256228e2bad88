// Carrying out what repair has found to do (Repair.swift), and what it asks about the cluster.

import KVBase
import ShardCore

extension Controller {
    /// Why repair leaves damage as it is, and what operators can do about it; nil when it does not.
    public var repairWait: (reason: String, advice: String)? {
        rules.repairWait.map { ($0.reason, $0.advice) }
    }

    /// One look, once a second.
    mutating func repair(now: Instant, into effects: inout ControllerEffects) {
        // Behind a take-over nodes have not come back yet: all would look lost.
        guard now >= rules.repairLookAt, now - actingSince >= settings.takeOverGrace else {
            return
        }
        rules.repairLookAt = now + settings.commandTimeout
        guard mode(of: .repair) != .off else {
            rules.repairWait = nil
            rules.repairClaims = []
            return
        }
        noteWhoIsHeard(now: now)
        let repair = Repair(of: self, now: now)
        rules.repairTriedAt = rules.repairTriedAt.filter { now - $0.value < .seconds(600) }
        rules.repairClaims = repair.claims
        rules.repairWait = repair.wait
        if now >= rules.zonesLookAt { rules.zonesLookAt = now + Self.zonesInterval }
        if let wait = repair.wait {
            sayOnce(
                .repair, .cluster, "repair waits: \(wait.reason)", now: now, into: &effects)
        }
        for act in repair.acts {
            switch act {
            case .begin(let plan, let reason) where mode(of: .repair) == .propose:
                propose(
                    plan, origin: RuleName.repair.rawValue, reason: reason, now: now, into: &effects
                )
            case .begin(let plan, let reason):
                rules.repairTriedAt[plan.group] = nil
                start(
                    plan, origin: RuleName.repair.rawValue, reason: reason, now: now, into: &effects
                )
            case .takeBack(let record, let reason):
                abandon(record, "repair goes first: \(reason)", now: now, &effects)
            case .refuse(let damage, let reason):
                rules.repairTriedAt[damage.group] = now
                sayOnce(
                    .repair, .group(damage.group), "repair of group \(damage.group): \(reason)",
                    nodes: [damage.old.node].filter { $0 != .none }, now: now, into: &effects)
            case .passOver(let group): rules.repairTriedAt[group] = now
            }
        }
    }

    private static let zonesInterval = Nanoseconds.seconds(10)

    // MARK: What is there

    /// Whether the group's leader hears a replica whose node is silent here. It knows better: what is cut
    /// off here alone serves on.
    func isHeardByLeader(_ place: Placement, in group: GroupStatus) -> Bool {
        guard nodes[place.node]?.health == .down, group.isServing,
            let leader = nodes[group.leader.node], leader.isLive,
            let silent = leader.silentFollowers,
            let index = group.placementIndex(node: group.leader.node),
            let members = group.reports[index]?.members
        else { return false }
        // One that left already, for a new replica in its place, is not listed as silent either.
        return members.contains { $0.replica == place.replica } && !silent.contains(place.replica)
    }

    /// A leader that has just begun has heard nobody yet, and any follower may be late once. So the grace of such a
    /// replica counts from when a leader heard it last.
    private mutating func noteWhoIsHeard(now: Instant) {
        let grace = runtime.time(.repairAfter)
        rules.heardByLeaderAt = rules.heardByLeaderAt.filter { now - $0.value < grace }
        for node in nodes.elements where node.health == .down {
            for place in placesHeardByLeaders(on: node.record.id) {
                rules.heardByLeaderAt[place.replica] = now
            }
        }
    }

    /// Whether the leader of any of its groups hears a node.
    public func isHeardByLeaders(_ id: NodeID) -> Bool { !placesHeardByLeaders(on: id).isEmpty }

    private func placesHeardByLeaders(on id: NodeID) -> [Placement] {
        (nodes[id]?.groups ?? []).compactMap { groups[$0] }.flatMap { group in
            group.record.placements.filter { $0.node == id && isHeardByLeader($0, in: group) }
        }
    }

    /// Why a live node has no replica of the group, when that has been so for long: it had it on a disk that is empty
    /// now, or could never create it.
    func absence(of group: GroupID, from node: NodeStatus, now: Instant) -> String? {
        guard node.isLive, node.hasReported, let status = groups[group],
            let index = status.placementIndex(node: node.record.id), status.reports[index] == nil
        else { return nil }
        let isCreated = status.createdMask & (1 << index) != 0
        let patience = max(
            runtime.time(.repairAfter), isCreated ? .zero : settings.stallTimeout)
        guard now - max(status.reportedAt[index], actingSince) >= patience else { return nil }
        return node.record.name + (isCreated ? " has lost its replica" : " created no replica")
    }

    /// Replicas of the group that are as they should be, but for that on `place`.
    func goodReplicas(of group: GroupStatus, besides place: Placement) -> Int {
        group.record.placements.indices.count { index in
            group.record.placements[index] != place && isGood(index, in: group)
        }
    }

    /// Whether a replica of the group serves well where it is.
    func isGood(_ index: Int, in group: GroupStatus) -> Bool {
        let place = group.record.placements[index]
        return nodes[place.node]?.isFit(disk: place.disk) == true
            && group.reports[index]?.state == .active && isUpToDate(place.replica)
    }

    /// Why the replica that a repair would replace can stay, or nil.
    func needlessness(of record: OperationRecord, in group: GroupStatus) -> String? {
        guard let index = group.placementIndex(replica: record.old.replica),
            !isSpreadBetter(group, without: record.old, on: record.new.node)
        else { return nil }
        if isGood(index, in: group) { return "\(name(record.old.node)) is back with its replica" }
        return isHeardByLeader(record.old, in: group)
            ? "the leader of group \(record.group) reaches \(name(record.old.node))" : nil
    }

    /// Whether the group's replicas share zones less with the one of `old` on another node.
    func isSpreadBetter(_ group: GroupStatus, without old: Placement, on node: NodeID) -> Bool {
        let zones = group.record.placements.filter { $0.replica != old.replica }.compactMap {
            nodes[$0.node]?.record.zone
        }
        func neighbours(_ node: NodeID) -> Int {
            ReplicaPlaces.neighbours(of: nodes[node]?.record.zone ?? "", in: zones)
        }
        return neighbours(node) < neighbours(old.node)
    }

    // MARK: What can be advised

    /// Whether replicas of the group can be replaced, as far as is known: a majority is there to agree on it, and repair
    /// has not just looked for a node in vain.
    public func canReplace(in id: GroupID) -> Bool {
        guard let group = groups[id], (try? checkMajority(of: group)) != nil else { return false }
        return rules.repairTriedAt[id] == nil
    }

    /// The operation that gives the group a replica in the place of one of `lost`, where `.none` is one that it never
    /// had. One that is paused does not.
    public func mending(_ lost: [ReplicaID], of id: GroupID) -> OperationRecord? {
        storedOperations.first { status in
            let record = status.record
            return record.group == id && record.kind.bringsReplica && !record.isFinished
                && lost.contains(record.old.replica) && !operations.isHeldBack(record)
        }?.record
    }

    // MARK: What is under way

    /// Whether an operation on replicas gets no further now: an operator holds it, nobody leads its group,
    /// its new node is down, or no node can take what it moves. Such a one keeps nobody waiting.
    func isHeldUp(_ status: OperationStatus) -> Bool {
        let record = status.record
        if operations.isHeldBack(record) { return true }
        if record.kind.bringsReplica {
            guard let group = groups[record.group], !group.record.isLed else {
                return leaderView(of: record) == nil || nodes[record.new.node]?.health == .down
            }
            return !serves(group)
        }
        let parts = operations.open.filter { $0.record.parent == record.id }
        return parts.isEmpty ? !status.note.isEmpty : parts.allSatisfy { isHeldUp($0) }
    }

    /// Whether an operation that changes a group's members is taken back for a replica that is lost there: when
    /// it is paused or waits for its new node, or when it moves a good replica and is begun again later.
    func givesWay(_ status: OperationStatus, to damage: Repair.Damage) -> Bool {
        let record = status.record
        guard damage.need == .lost, record.kind.bringsReplica, !record.isCancelled,
            !status.isStoring, [.creating, .adding, .catchingUp].contains(record.step)
        else { return false }
        let isRepair = record.origin == RuleName.repair.rawValue
        // An operator who pauses a repair means it.
        if operations.isHeldBack(record) { return !isRepair || record.old != damage.old }
        if nodes[record.new.node]?.health == .down, record.old != damage.old { return true }
        guard record.origin != OperationRecord.operatorOrigin || record.parent != .none,
            let group = groups[record.group],
            let index = group.placementIndex(replica: record.old.replica)
        else { return false }
        return isGood(index, in: group)
    }
}
