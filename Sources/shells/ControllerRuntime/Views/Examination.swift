// What wants an operator's eye.

import ControllerCore
import KVBase
import SecurityCore
import ShardCore

extension FindingSeverity: Encodable {
    public func encode(to encoder: any Encoder) throws { try name.encode(to: encoder) }
}

struct FindingView: Encodable {
    /// Never given to another kind of finding.
    var code: String
    var severity: FindingSeverity
    var text: String
    /// What to do.
    var advice: String
    /// The page about findings of this code, in the repository.
    var runbook: String

    init(code: String, severity: String, text: String, advice: String) {
        self.init(code: code, severity: FindingSeverity(name: severity), text: text, advice: advice)
    }

    init(code: String, severity: FindingSeverity, text: String, advice: String) {
        self.code = code
        self.severity = severity
        self.text = text
        self.advice = advice
        runbook = "Runbooks/\(code).md"
    }

    var isNotice: Bool { severity == .notice }

    /// About a daemon that keeps coming. `reason`: as it is told, with what helps behind a semicolon.
    static func refused(_ name: String, _ reason: String) -> FindingView {
        let parts = reason.split(separator: ";", maxSplits: 1)
        return FindingView(
            code: "RK028", severity: "notice",
            text: "\(name) is repeatedly refused: \(parts.first ?? "")",
            advice: parts.count > 1
                ? String(parts[1].drop { $0 == " " })
                : "check its log, and the clocks if its certificate is rejected; stop it if it does not belong to this cluster"
        )
    }
}

struct Examination {
    /// `healthy` with notices only.
    var verdict: String
    /// Every group has all its replicas, up to date. Not so while a node is in maintenance that holds some and is off.
    var isWhole: Bool
    var findings: [FindingView]
}

extension ClusterViews {
    private func advice(toServe group: GroupStatus) -> String {
        func names(_ nodes: [NodeID]) -> String { nodes.map(nodeName).joined(separator: ", ") }
        let hosts = group.record.placements.map(\.node)
        let wiped = hosts.filter { controller.nodes[$0]?.wasWiped == true }
        let away = hosts.filter { controller.nodes[$0]?.isLive != true && !wiped.contains($0) }
        let lacking = controller.lackingNodes(of: group)
        let targets = (away + wiped).map { controller.nodes[$0]?.startTarget ?? nodeName($0) }
            .joined(separator: ", ")
        let start = targets.isEmpty ? "" : "start \(targets); "
        let revive = "kvctl group unsafe-recover \(group.record.id)"
        if !lacking.isEmpty {
            return
                "writes are missing on \(names(lacking)), possibly because a disk was restored from an older copy: "
                + "\(start)if no node has them any more: \(revive)"
        }
        if 2 * wiped.count >= hosts.count {
            return "\(names(wiped)) came back empty, so no majority is left: \(start)"
                + "only if that data is lost for good: \(revive)"
        }
        if away.isEmpty {
            return group.record.isLed
                ? "an election is in progress: retry in a second"
                : "it is being created: retry in a second"
        }
        return "start \(names(away))"
            + (group.record.isLed ? "" : "; if their disks are permanently lost: \(revive)")
    }

    /// Everything that wants an operator's eye, the worst first, each with what to do.
    /// `own`: of what the cluster's records do not tell. `looksAhead`: also at what would be if nodes failed, and at
    /// the layout of `_keys`; both may cost a look at all shards.
    func examine(with own: [FindingView], looksAhead: Bool = true) -> Examination {
        var findings = own
        func add(_ code: String, _ severity: String, _ text: String, _ advice: String) {
            findings.append(
                FindingView(code: code, severity: severity, text: text, advice: advice))
        }
        if controller.groups.isEmpty {
            add(
                "RK001", "critical", "no groups yet",
                "start \(controller.settings.replicasDefault) nodes that are not spares")
        }
        var isWhole = true
        for group in controller.groups.elements {
            let health = group.health(in: controller)
            isWhole = isWhole && health == .healthy
            switch health {
            case .healthy: break
            case .unavailable:
                add("RK010", "critical", controller.lackOfService(group), advice(toServe: group))
            case .underReplicated:
                if let lack = lack(in: group) { findings.append(lack) }
            }
        }
        for lag in controller.lagging where !controller.burdenedGroups.contains(lag.group) {
            add(
                "RK012", "warning",
                "the replica of group \(lag.group) on \(nodeName(lag.node)) lags: it is "
                    + "\(lag.reason), and \(lag.entries) entries behind now",
                atIt([lag.replica], of: lag.group)
                    ?? "check the disk and network of \(nodeName(lag.node)), or: kvctl replace "
                    + "--group \(lag.group) --replica \(Shell.quote(nodeName(lag.node)))")
        }
        for id in controller.burdenedGroups {
            let leader = controller.groups[id]?.leader.node ?? .none
            add(
                "RK013", "warning",
                "most followers of group \(id) are behind its leader on \(nodeName(leader))",
                "the leader is overloaded: see kvctl top, and transfer leadership: kvctl transfer \(id) NODE"
            )
        }
        for (replica, entries) in controller.stranded {
            add(
                "RK014", "warning",
                "the replica of group \(replica.group) on \(nodeName(replica.node)), excluded by quorum recovery, "
                    + (controller.groups[replica.group]?.record.isLed == false
                        ? "may have writes that the group lacks"
                        : "has \(entries) or more log entries that the group lacks"),
                "recover the data that you need, then delete the replica: kvctl group release \(replica.group)"
            )
        }
        for (zone, names) in silentZones {
            add(
                "RK020", "warning", "no node of zone \(zone) sends heartbeats: \(names)",
                "check for a shared cause (power, switch, firewall) before you replace any of them"
            )
        }
        // Others: wiped nodes took their names over, and nothing of them is left.
        let nodes = controller.nodes.elements.filter {
            $0.replicas > 0 || !$0.record.name.contains("~")
        }
        for node in nodes where node.health != .up && !node.isInMaintenance {
            let silence = (now - node.lastHeard).count / 1_000_000_000
            let isShutOut = controller.security.isShutOut(Identity(.node, node.configuredName))
            add(
                "RK020", "warning",
                "\(node.record.name) is \(node.stateName), no heartbeat for \(silence) s, and holds "
                    + (node.replicas == 0
                        ? "no replicas"
                        : node.replicas == 1 ? "1 replica" : "\(node.replicas) replicas")
                    + (isShutOut ? ": its certificates were revoked" : ""),
                isShutOut ? wayBack(of: node) : remedy(for: node))
        }
        for node in controller.nodes.elements where node.health == .up {
            // Of its disks there is more to say below.
            guard let illness = node.illness,
                !node.disks.contains(where: { $0.state == .full || $0.state == .failed }),
                node.slowDisks(patience: controller.settings.illAfter).isEmpty
            else { continue }
            add(
                "RK024", "warning", "\(node.record.name) is degraded: \(illness.reason)",
                "check its CPU, memory and disk load; it leads only if healthy replicas cannot take over, and is replaced if it stays degraded"
            )
        }
        findings += nodes.compactMap(FindingView.probation)
        findings += controller.nodes.refused(now: now).map {
            .refused(shortened($0.name), $0.reason)
        }
        for (node, other) in controller.unreachedNodes(now: now) {
            let address = try? SocketAddress.parse(node.rpcAddress)
            add(
                "RK026", "warning",
                "\(other ?? "a router") cannot reach \(node.name) at \(node.rpcAddress)",
                address?.isLoopback == true
                    ? "that is a loopback address: set listen.rpc = :\(address?.port ?? 0) in the "
                        + "settings of \(node.name)"
                    : "check firewalls; if \(node.name) is behind NAT or in a container: set "
                        + "announce.rpc in its settings")
        }
        let datedAhead = controller.nodes.elements.filter(\.isLive).flatMap(\.datedAhead)
        if let most = datedAhead.map(\.time).max() {
            // Each owner of a quorum table tells of its group.
            let numbers = Set(datedAhead.map(\.group)).sorted()
            let groups = numbers.prefix(8).map { "\($0)" }.joined(separator: ", ")
            add(
                "RK027", "notice",
                "record timestamps are up to \(most.count / 1_000_000_000) s ahead of the clocks, in "
                    + "groups \(groups)" + (numbers.count > 8 ? " and more" : ""),
                "until the clocks catch up, do not rely on record timestamps "
                    + "or TTLs in these groups")
        }
        for node in controller.nodes.elements where node.isInMaintenance {
            let missed = node.groups.count(where: { misses(node, in: $0) })
            add(
                "RK025", "notice",
                "\(node.record.name) is in maintenance, \(timeLeft(node)): it leads no groups and is not replaced"
                    + (missed == 0
                        ? ""
                        : "; \(count(missed, "group")) can tolerate one failure fewer meanwhile"),
                "when it is done: "
                    + Shell.kvctl("node maintenance", node.record.name, flags: ["--end"]))
        }
        for node in nodes {
            var replace: String {
                "\(Shell.kvctl("replace", node.record.name)); keep the disk until that has finished"
            }
            for disk in node.disks where disk.state == .failed {
                add(
                    "RK021", "warning", "disk \(disk.path) of \(node.record.name) has failed",
                    replace)
            }
            for disk in node.slowDisks(patience: controller.settings.illAfter) {
                add(
                    "RK021", "warning", "disk \(disk.path) of \(node.record.name) is slow",
                    disk.isIll
                        ? "find what else uses the device; if nothing does: \(replace)"
                        : "the cluster is slow as a whole: reduce the load, or check the storage that its nodes share"
                )
            }
            for disk in node.disks
            where disk.state == .full
                || disk.totalBytes > 0 && disk.freeBytes < disk.totalBytes / 20
            {
                add(
                    "RK022", "warning",
                    "disk \(disk.path) of \(node.record.name) is "
                        + (disk.state == .full
                            ? "full: only deletes are accepted"
                            : "\(100 - disk.freeBytes * 100 / disk.totalBytes) % full"),
                    node.replicas == 0
                        ? "free space there: it holds no replicas"
                        : node.groups.contains(where: controller.canReplace)
                            ? "free space there, or: " + Shell.kvctl("drain", node.record.name)
                            : "free space there, or add a node: no other node can take its replicas"
                )
            }
        }
        if looksAhead, let (node, reason) = controller.firstUnplaceableReplica(now: now) {
            let excluded = controller.nodes.elements.first {
                $0.isLive && $0.weight == 0 && $0.replicas == 0
            }
            let caveat =
                excluded.map {
                    "; \($0.record.name) also needs a weight above 0: "
                        + Shell.kvctl("node weight", $0.record.name, "10")
                } ?? ""
            add(
                "RK030", "notice", "if \(nodeName(node)) failed, \(reason)",
                "start a node with spare = true, or make an empty node a spare: kvctl node spare NODE"
                    + caveat
            )
        }
        if let (reason, advice) = controller.repairWait {
            add("RK032", "warning", "repair waits: \(reason)", advice)
        }
        if controller.mode(of: .repair) == .off {
            add("RK031", "notice", "automatic repair is off", "kvctl config set repair auto")
        }
        findings += operationFindings() + dataBackupFindings() + leaderlessFindings()
        findings += spaceFindings()
        findings += domainFindings() + overloadFindings()
        findings += controller.patterns.compactMap(finding)
        if looksAhead, let split = FindingView.splitKeyspace(controller.keyspace.shards) {
            findings.append(split)
        }
        findings += controller.keyspaceExcesses(now: now).map(FindingView.outgrownKeyspace)
        // A lost node comes before the groups that lack it.
        let ranked = findings.filter { $0.code == "RK020" } + findings.filter { $0.code != "RK020" }
        findings = ranked.sorted { $0.severity > $1.severity }
        let verdict = FindingSeverity.verdict(of: findings.map(\.severity))
        return Examination(verdict: verdict, isWhole: isWhole, findings: findings)
    }

    /// A load that no split relieves, and what helps.
    private func finding(_ found: ShardPattern) -> FindingView? {
        guard let table = controller.tables[found.shard.table] else { return nil }
        let (shard, load) = (found.shard.id, found.load)
        let elsewhere =
            found.hasCompany
            ? "; to protect the other shards of group \(found.shard.group): kvctl move \(shard)"
            : ""
        switch found.pattern {
        case .oneKey(let key, let percent):
            return FindingView(
                code: "RK050", severity: "notice",
                text: "the key \(shortened(routedKey(key, table))) of table \(table.name) takes "
                    + "\(percent) % of \(load.operations) requests/s to shard \(shard) in group "
                    + "\(found.shard.group)",
                advice:
                    "a hot key cannot be split: cache it in the clients, or spread it "
                    + "over several keys" + elsewhere)
        case .writesInOrder:
            return FindingView(
                code: "RK051", severity: "notice",
                text:
                    "the keys of table \(table.name) are written sequentially: all \(load.writes) "
                    + "writes/s go to shard \(shard) in group \(found.shard.group)",
                advice:
                    "a split does not help: give the keys a varying prefix, or use a "
                    + "table created with --partition hash" + elsewhere)
        case .readsInOrder:
            return FindingView(
                code: "RK052", severity: "notice",
                text: "table \(table.name) is scanned sequentially, with \(load.reads) "
                    + "reads/s of shard \(shard) in group \(found.shard.group)",
                advice: "find the client: kvctl who" + elsewhere)
        }
    }

    /// How long its maintenance still lasts at most.
    private func timeLeft(_ node: NodeStatus) -> String {
        guard let end = node.maintenanceEnd, end != .distantFuture else {
            return "end time unknown"
        }
        let minutes = ((end - now).count / 1_000_000_000 + 59) / 60
        return minutes < 120 ? "\(minutes) min left" : "\(minutes / 60) h left"
    }

    /// Whether the group has to do without its replica there.
    private func misses(_ node: NodeStatus, in id: GroupID) -> Bool {
        guard let group = controller.groups[id],
            let index = group.record.placements.firstIndex(where: { $0.node == node.record.id })
        else { return false }
        return state(group.reports[index], group.record.placements[index]) != "active"
    }

    /// Zones of several nodes that are lost as a whole, with the names of these.
    var silentZones: [(zone: String, names: String)] {
        let nodes = controller.nodes.elements.filter { !$0.record.name.contains("~") }
        let zones = Dictionary(grouping: nodes, by: \.record.zone)
        guard zones.count > 1 else { return [] }
        return zones.filter { zone, nodes in
            !zone.isEmpty && nodes.count > 1
                && nodes.allSatisfy { $0.health != .up && !$0.isInMaintenance }
        }.sorted { $0.key < $1.key }.map { zone, nodes in
            let names = nodes.prefix(5).map(\.record.name).joined(separator: ", ")
            return (zone, names + (nodes.count > 5 ? " and \(nodes.count - 5) more" : ""))
        }
    }

    /// What to do about a node that sends no heartbeats.
    private func remedy(for node: NodeStatus) -> String {
        let name = node.record.name
        // What has ended closes its connection.
        let start =
            node.wasWiped
            ? "it came back empty, as a new node: after a wrong path or a missing mount, start \(node.startTarget)"
            : node.connection == nil
                ? "start it again"
                : "its connection is still open, so the process or its machine hangs: kill and restart it"
        if node.replicas == 0 {
            return "\(start); if it is gone for good: \(removal(of: node))"
        }
        if controller.isHeardByLeaders(node.record.id) {
            return
                "it is running and responds to the leaders of its groups: check the network between it "
                + "and the controllers"
        }
        return node.groups.contains(where: controller.canReplace)
            ? "\(start), or: " + Shell.kvctl("replace", name)
            : "\(start): no other node can take its replicas, see: "
                + Shell.kvctl("why node", name)
    }

    /// Of a node that holds no replica.
    private func removal(of node: NodeStatus) -> String {
        let name = node.record.name
        let drain =
            controller.hasSubstitute(node.record.id) ? "\(Shell.kvctl("drain", name)), then " : ""
        return drain + Shell.kvctl("node remove", name)
    }

    /// As `remedy`, for one that was sent away: a start alone changes nothing.
    private func wayBack(of node: NodeStatus) -> String {
        let name = node.record.name
        let other =
            node.replicas == 0
            ? removal(of: node)
            : node.groups.contains(where: controller.canReplace)
                ? Shell.kvctl("replace", name)
                : "add a node, no other node can take its replicas"
        return
            "if it should rejoin: kvctl join-token --role node --name \(Shell.quote(node.configuredName)); if not: "
            + other
    }

    /// What a group lacks of its replicas; nil where there is more to say of the one that lags.
    private func lack(in group: GroupStatus) -> FindingView? {
        let id = group.record.id
        var inactive: [String] = []
        var failed: [String] = []
        var behind: [String] = []
        var lost: [ReplicaID] = group.lacking > 0 ? [.none] : []
        for (report, place) in zip(group.reports, group.record.placements) {
            let state = state(report, place)
            // Without that one it does for a while, as somebody wanted.
            if state != "failed", controller.nodes[place.node]?.isInMaintenance == true { continue }
            switch state {
            case "active": continue
            case "restoring" where report != nil, "lagging":
                if !controller.isLagging(place.replica) { behind.append(nodeName(place.node)) }
            default: inactive.append(nodeName(place.node))
            }
            if state == "failed" { failed.append(nodeName(place.node)) }
            lost.append(place.replica)
        }
        var parts: [String] = []
        if !inactive.isEmpty { parts.append("not active on " + inactive.joined(separator: ", ")) }
        if !behind.isEmpty { parts.append("behind on " + behind.joined(separator: ", ")) }
        if group.lacking > 0 {
            parts = ["it has \(group.record.placements.count) of \(group.wanted)"]
        }
        guard !parts.isEmpty else { return nil }
        parts += group.reports.compactMap { $0?.failure }.filter { !$0.isEmpty }
        let canReplace = controller.canReplace(in: id)
        let catchingUp =
            group.reports.contains { $0?.shortage != nil }
            ? "it lacks the disk space to catch up (RK015)" : "it is catching up: kvctl wait"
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
                    : "\(start): no other node can take its replica, see: kvctl why group \(id)"
            } ?? catchingUp
        return FindingView(
            code: "RK011", severity: "warning",
            text: "group \(id) lacks a replica: " + parts.joined(separator: "; "),
            advice: atIt(lost, of: id) ?? remedy)
    }

    /// The advice where an operation that repairs it is under way, or only waits to be applied.
    private func atIt(_ lost: [ReplicaID], of id: GroupID) -> String? {
        controller.operation(replacing: lost, of: id).map { record in
            record.step == .proposed
                ? "operation \(record.id) is proposed to repair it: kvctl apply \(record.id)"
                : "operation \(record.id) is repairing it: kvctl ops show \(record.id)"
        }
    }

    /// How long after its time a former copy may be there, in milliseconds.
    private static let releasePatience: UInt64 = 300_000

    private func operationFindings() -> [FindingView] {
        var findings: [FindingView] = []
        var proposals: [OperationID] = []
        for operation in openOperations {
            let record = operation.record
            let show = "kvctl ops show \(record.id)"
            if record.step == .proposed {
                proposals.append(record.id)
            } else if record.isPaused, record.step == .verifying, let shard = record.work?.moving,
                differs(shard)
            {
                findings.append(
                    FindingView(
                        code: "RK042", severity: "critical",
                        text: "operation \(record.id) is stopped: \(record.outcome)",
                        advice:
                            "keep both groups as they are and find the replica that is wrong; roll back with: kvctl ops cancel \(record.id)"
                    ))
            } else if record.isPaused {
                findings.append(
                    FindingView(
                        code: "RK041", severity: "notice",
                        text: "operation \(record.id) (\(record.kind.words)) is paused in the step "
                            + "\(record.step.words)",
                        advice: "kvctl ops resume \(record.id), or: kvctl ops cancel \(record.id)"))
            } else if !operation.note.isEmpty, record.work == nil || isLasting(record) {
                findings.append(
                    FindingView(
                        code: "RK040", severity: "notice",
                        text: "operation \(record.id) waits: \(operation.note)", advice: show))
            }
        }
        for former in controller.leftovers.former.elements where !former.note.isEmpty {
            let record = former.record
            let isLate = wallClock > controller.releaseTime(of: record) + Self.releasePatience
            guard former.isDisputed || isLate else { continue }
            findings.append(
                FindingView(
                    code: "RK044", severity: former.isDisputed ? "critical" : "warning",
                    text: "group \(record.group) still has the copy of shard \(record.shard) that "
                        + "operation \(record.operation) left there: \(former.note)",
                    advice: former.isDisputed
                        ? "if the replica that differs leads, first: kvctl transfer GROUP OTHER; then replace it: "
                            + "kvctl replace --group GROUP --replica NODE; the copy is deleted once the others agree"
                        : "kvctl ops show \(record.operation)"))
        }
        if let first = proposals.first {
            let list = proposals.prefix(10).map { "\($0)" }.joined(separator: ", ")
            let rest = proposals.count > 10 ? " and \(proposals.count - 10) more" : ""
            findings.append(
                FindingView(
                    code: "RK043", severity: "notice",
                    text:
                        "proposals wait for an operator: operation\(proposals.count == 1 ? "" : "s") "
                        + list + rest,
                    advice:
                        "kvctl ops show \(first), then kvctl apply \(first) or kvctl ops cancel "
                        + "\(first)"))
        }
        return findings
    }

    /// Steps of operations on shards wait a moment for many things; that is no news.
    private func isLasting(_ record: OperationRecord) -> Bool {
        wallClock > record.changedAt + 5_000
    }

    /// Whether replicas reported different digests of the shard at one place of one log.
    private func differs(_ shard: ShardID) -> Bool {
        let digests = controller.shards.digests[shard] ?? []
        return digests.contains { one in
            digests.contains { other in
                (one.group, one.epoch, one.index) == (other.group, other.epoch, other.index)
                    && (one.digest, one.records) != (other.digest, other.records)
            }
        }
    }
}
