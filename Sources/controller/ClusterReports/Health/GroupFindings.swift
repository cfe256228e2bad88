// Findings about replication groups.

import ControllerCore
import HealthCore
import KVBase
import SecurityCore
import ShardCore

extension ClusterViews {
    /// Reports unavailable and degraded groups. `tables` returns the tables with shards in a group.
    func groupFindings(tables: (GroupID) -> [Subject]) -> [Finding] {
        var findings: [Finding] = []
        if controller.groups.isEmpty {
            findings.add(
                .noGroups, .critical,
                text: "no groups yet",
                advice: "start \(controller.settings.replicasDefault) nodes that are not spares")
        }
        let busy = Set(openOperations.map(\.record.group))
        let queued = controller.records.groupsInRepair
        var unavailable: [GroupStatus] = []
        for group in controller.groups.elements {
            switch group.health(in: controller) {
            case .healthy: break
            case .unavailable: unavailable.append(group)
            case .underReplicated:
                let id = group.record.id
                if let finding = underReplication(
                    of: group, tables: tables(id), busy: busy, isQueued: queued.contains(id))
                {
                    findings.append(finding)
                }
            }
        }
        findings += outages(of: unavailable, tables: tables)
        findings += lagFindings(tables: tables, busy: busy) + redundancyFindings(tables: tables)
        return findings
    }

    /// Whether every group has all its replicas, up to date.
    public var isFullyReplicated: Bool {
        controller.groups.elements.allSatisfy { $0.health(in: controller) == .healthy }
    }

    private func outages(of groups: [GroupStatus], tables: (GroupID) -> [Subject]) -> [Finding] {
        let withoutQuorum = groups.count { !$0.hasLiveMajority(in: controller) }
        let headline =
            "\(withoutQuorum) of \(count(controller.groups.elements.count, "group")) lost quorum"
        let clock = wallClock
        return groups.map { group in
            let id = group.record.id
            let hosts = group.record.placements.map(\.node)
            let down = hosts.filter { controller.nodes[$0]?.isLive != true }
            let affected = tables(id)
            let loss = HealthPolicy.quorumLoss(
                replicas: hosts.count,
                silences: down.map { now - (controller.nodes[$0]?.lastHeard ?? now) })
            var text = controller.records.lackOfService(group)
            if let loss {
                text =
                    "group \(id) lost quorum \(loss.count / 1_000_000_000) s ago: no heartbeats from "
                    + down.map(nodeName).abbreviated()
            }
            if !affected.isEmpty { text += " (tables: \(affected.map(\.name).abbreviated()))" }
            var finding = Finding(
                .groupUnavailable, .critical, about: [.group(id)],
                related: (down.isEmpty ? hosts : down).map { subject($0) } + affected,
                text: text, advice: advice(toServe: group),
                since: loss.map { clock - min(clock, $0.count / 1_000_000) })
            if loss != nil { (finding.isRootCause, finding.headline) = (true, headline) }
            return finding
        }
    }

    private func redundancyFindings(tables: (GroupID) -> [Subject]) -> [Finding] {
        let groups = controller.groups.elements.filter {
            HealthPolicy.toleratedFailures(replicas: $0.wanted) == 0
                && controller.shards.count(in: $0.record.id) > 0
        }.map(\.record.id)
        let names = Set(groups.flatMap(tables)).map(\.name).sorted()
        guard !names.isEmpty else { return [] }
        return [
            Finding(
                .tooFewReplicas, .caution,
                related: names.map(Subject.table) + groups.map(Subject.group),
                text: "tables with fewer than 3 replicas are unavailable if one node fails: "
                    + names.abbreviated(),
                advice: "if they must survive that, copy them to tables created with --replicas 3")
        ]
    }

    private func lagFindings(tables: (GroupID) -> [Subject], busy: Set<GroupID>) -> [Finding] {
        var findings: [Finding] = []
        for lag in controller.lagging where !controller.burdenedGroups.contains(lag.group) {
            findings.add(
                .replicaLagging, .warning, about: [.group(lag.group), subject(lag.node)],
                related: tables(lag.group),
                text: "the replica of group \(lag.group) on \(nodeName(lag.node)) lags: it is "
                    + "\(lag.reason), and \(lag.entries) entries behind now",
                advice: repairAdvice(for: [lag.replica], of: lag.group, busy: busy)
                    ?? "check the disk and network of \(nodeName(lag.node)), or: kvctl replace "
                    + "--group \(lag.group) --replica \(Shell.quote(nodeName(lag.node)))")
        }
        for id in controller.burdenedGroups {
            let leader = controller.groups[id]?.leader.node ?? .none
            findings.add(
                .followersLagging, .warning, about: [.group(id)],
                related: [subject(leader)] + tables(id),
                text:
                    "most followers of group \(id) are behind its leader on \(nodeName(leader))",
                advice:
                    "the leader is overloaded: see kvctl load top, and transfer leadership: kvctl group transfer-leader \(id) NODE"
            )
        }
        for (replica, entries) in controller.stranded {
            let cause =
                controller.groups[replica.group]?.record.isRaftGroup == false
                ? ", which is no member any more, may have writes that the group lacks"
                : replica.isKeptWhole
                    ? " was replaced, and is kept because its records may differ from the group's"
                    : ", which is no member any more, has \(entries) or more log entries that the group lacks"
            findings.add(
                .strandedWrites, .warning,
                about: [.group(replica.group), subject(replica.node)],
                text: "the replica of group \(replica.group) on \(nodeName(replica.node))" + cause,
                advice:
                    "recover the data that you need, then delete the replica: kvctl group release \(replica.group)"
            )
        }
        return findings
    }

    private func advice(toServe group: GroupStatus) -> String {
        let hosts = group.record.placements.map(\.node)
        let wiped = hosts.filter { controller.nodes[$0]?.wasWiped == true }
        let away = hosts.filter { controller.nodes[$0]?.isLive != true && !wiped.contains($0) }
        let lacking = controller.records.lackingNodes(of: group)
        let targets = (away + wiped).map { controller.nodes[$0]?.startTarget ?? nodeName($0) }
            .joined(separator: ", ")
        let start = targets.isEmpty ? "" : "start \(targets); "
        let recover = "kvctl group unsafe-recover \(group.record.id)"
        if !lacking.isEmpty {
            return
                "writes are missing on \(nodeNames(lacking)), possibly because a disk was restored from an older copy: "
                + "\(start)if no node has them any more: \(recover)"
        }
        if 2 * wiped.count >= hosts.count {
            return "\(nodeNames(wiped)) came back empty, so no majority is left: \(start)"
                + "only if that data is lost for good: \(recover)"
        }
        if away.isEmpty {
            return group.record.isRaftGroup
                ? "an election is in progress: retry in a second"
                : "it is being created: retry in a second"
        }
        return "start \(nodeNames(away))"
            + (group.record.isRaftGroup ? "" : "; if their disks are permanently lost: \(recover)")
    }

    /// Returns the finding for a group's missing replicas, or nil if all of them are in maintenance or reported as
    /// lagging.
    private func underReplication(
        of group: GroupStatus, tables: [Subject], busy: Set<GroupID>, isQueued: Bool
    )
        -> Finding?
    {
        let id = group.record.id
        var inactive: [String] = []
        var failed: [String] = []
        var behind: [String] = []
        var lost: [ReplicaID] = group.lacking > 0 ? [.none] : []
        for (report, placement) in zip(group.reports, group.record.placements) {
            let state = state(report, placement)
            // An operator took that replica out on purpose.
            if state != "failed", controller.nodes[placement.node]?.isInMaintenance == true {
                continue
            }
            switch state {
            case "active": continue
            case "restoring" where report != nil, "lagging":
                if !controller.records.isLagging(placement.replica) {
                    behind.append(nodeName(placement.node))
                }
            default: inactive.append(nodeName(placement.node))
            }
            if state == "failed" { failed.append(nodeName(placement.node)) }
            lost.append(placement.replica)
        }
        var parts: [String] = []
        if !inactive.isEmpty { parts.append("not active on " + inactive.joined(separator: ", ")) }
        if !behind.isEmpty { parts.append("behind on " + behind.joined(separator: ", ")) }
        if group.lacking > 0 {
            parts = ["it has \(group.record.placements.count) of \(group.wanted)"]
        }
        guard !parts.isEmpty else { return nil }
        parts += group.reports.compactMap { $0?.failure }.filter { !$0.isEmpty }
        let canReplace = controller.records.canReplace(in: id)
        let remedy =
            group.lacking > 0
            ? "start another node" + (canReplace ? ", or: kvctl replica add \(id)" : "")
            : inactive.first.map { node in
                let isShutOut = controller.security.isShutOut(Identity(.node, node))
                let start =
                    isShutOut
                    ? "let it rejoin (RK020)"
                    : failed.contains(node) ? "check its disk and log" : "start it"
                return canReplace
                    ? "\(start), or: kvctl replace --group \(id) --replica \(Shell.quote(node))"
                    : "\(start): no other node can take its replica, see: kvctl cluster why group \(id)"
            } ?? advice(toCatchUp: group)
        return Finding(
            .underReplicated, .warning, about: [.group(id)],
            related: (inactive + behind).map(Subject.node) + tables,
            text: "group \(id) lacks a replica: " + parts.joined(separator: "; "),
            advice: repairAdvice(for: lost, of: id, busy: busy)
                ?? (isQueued ? "its repair waits for its turn: kvctl ops list --open" : remedy))
    }

    /// Returns the advice for a group whose replicas are all active, but not all up to date.
    private func advice(toCatchUp group: GroupStatus) -> String {
        if group.reports.contains(where: { $0?.shortage != nil }) {
            return "it lacks the disk space to catch up (RK015)"
        }
        let losing = group.record.placements.first { controller.records.isLosingGround($0.replica) }
        guard let losing else { return "it is catching up: kvctl cluster wait" }
        return "it is losing ground: check the disk and network of \(nodeName(losing.node)); "
            + "it counts as lagging (RK012) if that continues for lag.after"
    }

    /// Returns advice that names the running or proposed operation that replaces the replicas `lost`, or nil if there
    /// is none. The search is slow, so it is done only for the groups in `busy`, which have an open operation.
    private func repairAdvice(for lost: [ReplicaID], of id: GroupID, busy: Set<GroupID>) -> String?
    {
        guard busy.contains(id) else { return nil }
        return controller.records.operation(replacing: lost, of: id).map { record in
            record.step == .proposed
                ? "operation \(record.id) is proposed to repair it: kvctl ops apply \(record.id)"
                : "operation \(record.id) is repairing it: kvctl ops show \(record.id)"
        }
    }
}
