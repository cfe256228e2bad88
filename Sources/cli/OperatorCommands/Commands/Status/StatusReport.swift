// Formats nodes, groups, shards and tables as text.

import HealthCore
import Quantities

/// The sections of `kvctl status`.
struct StatusReport {
    let status: StatusView

    init(_ status: StatusView) { self.status = status }

    /// Returns the first line of `status`, such as `degraded: group 2 has no leader`.
    func verdictLine(_ palette: Palette) -> String {
        // Show "uncontrolled" rather than the health "unknown": the nodes were asked, and they have no controller.
        let health = status.knownVerdict == .uncontrolled ? nil : status.health
        return Self.state(health, verdict: status.verdict, isWhole: status.isWhole, palette) + ": "
            + facts
    }

    /// Formats the cluster's state for `kvctl status` and `doctor`: `health`, or an older controller's `verdict`.
    static func state(_ health: String?, verdict: String, isWhole: Bool?, _ palette: Palette)
        -> String
    {
        if let health { return palette.state(health.replacing("_", with: " ")) }
        return palette.state(verdict)
            + (ClusterVerdict(rawValue: verdict) == .healthy && isWhole == false
                ? ", with reduced redundancy" : "")
    }

    /// The maximum number of findings in the first line of `kvctl status`. A failed rack can cause thousands.
    private static let factsMax = 12

    /// The reasons for the cluster's state, or `summary` if there are no findings.
    var facts: String {
        var facts = status.findings
        if status.health != HealthState.healthy.name, let reason = status.summary,
            !facts.contains(reason)
        {
            facts.insert(reason, at: 0)
        }
        guard !facts.isEmpty else { return summary }
        return facts.prefix(Self.factsMax).joined(separator: "; ")
            + (facts.count > Self.factsMax
                ? "; and \(facts.count - Self.factsMax) more: kvctl doctor" : "")
    }

    /// The size of the cluster, such as `4 nodes (1 spare), 2 groups, 3 tables`.
    var summary: String {
        let spares = status.nodes.count { $0.state == "spare" && $0.weight > 0 }
        let spareText = spares > 0 ? " (\(Quantity.of(spares, "spare")))" : ""
        return Quantity.of(status.nodes.count, "node") + spareText + ", "
            + Quantity.of(status.groups.count, "group") + ", "
            + Quantity.of(status.tables, "table")
    }

    static func controllers(_ controllers: [ControllerView], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "CONTROLLER", "ROLE", "ACTIVE", .number("TERM"), "REACHABLE", .number("LAG"), "STATE",
            "RPC", "ADMIN",
        ]
        return palette.table(controllers, columns) { controller in
            let isReachable = controller.reachable
            return [
                controller.name, controller.role, controller.acting ? "yes" : "no",
                controller.term > 0 ? "\(controller.term)" : "-",
                isReachable ? "yes" : palette.bad("no"),
                Quantity.count(controller.lag), palette.state(controller.state),
                controller.rpc, controller.admin,
            ]
        }
    }

    func routers(_ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "ROUTER", "REDIS PROTOCOL", "ADMIN", "STATE", "SINCE", "VERSION",
        ]
        guard let members = status.routerMembers else {
            return palette.table(status.routers, columns) {
                [$0.name, $0.resp, $0.admin, palette.state("up"), "-", "-"]
            }
        }
        return palette.table(members, columns) { router in
            [
                router.name, router.resp, router.admin, palette.state(router.state),
                OperationReport.time(router.since), router.version.isEmpty ? "-" : router.version,
            ]
        }
    }

    static func nodes(_ nodes: [NodeView], _ palette: Palette) -> [String] {
        // Weights are shown where there are any to compare.
        let hasWeights = Set(nodes.map(\.weight)).count > 1
        var table = TextTable(
            ["NODE", .number("ID"), "STATE", "ZONE"]
                + (hasWeights ? [.number("WEIGHT")] : []) + [
                    .number("REPLICAS"), .number("LEADERS"), .number("HEARTBEAT"),
                    .number("DATA"), .number("DISK FREE"), "RPC", "ADMIN",
                ])
        let nodes = nodes.sorted {
            // node-2 before node-10.
            let (left, right) = ($0.name, $1.name)
            return (left.utf8.count, left) < (right.utf8.count, right)
        }
        for node in nodes {
            let disks = node.disks
            let bad = disks.map(\.state).filter { $0 != "healthy" }
            let state = palette.state(node.displayedState)
            let until = node.maintenanceUntil.map { " until " + OperationReport.time($0) }
            let probation =
                node.probationUntil.map { " (probation until \(OperationReport.time($0)))" }
                ?? ""
            table.add(
                [
                    node.name, "\(node.id)",
                    "\(state)\(until ?? "")\(probation)"
                        + (bad.isEmpty ? "" : " (disk \(bad.joined(separator: ",")))"),
                    node.zone.isEmpty ? "-" : node.zone,
                ] + (hasWeights ? ["\(node.weight)"] : []) + [
                    node.replicas?.description ?? "-", node.leaders?.description ?? "-",
                    Quantity.milliseconds(node.heartbeatAgeMillis),
                    Quantity.bytes(Self.sum(\.dataBytes, disks)),
                    Quantity.bytes(Self.sum(\.freeBytes, Self.fileSystems(of: disks))),
                    node.rpc, node.admin,
                ])
        }
        return table.lines(palette)
    }

    static func groups(_ groups: [GroupView], _ palette: Palette) -> [String] {
        var table = TextTable([
            .number("GROUP"), "ENGINE", "STATE", .number("TERM"),
            .number("READS/S"), .number("WRITES/S"), "LEADER", "REPLICAS",
        ])
        func isMember(_ replica: ReplicaView) -> Bool {
            !["learner", "substitute"].contains(replica.role)
        }
        for group in groups {
            let replicas = group.replicas.map { replica in
                return replica.node
                    + (isMember(replica) ? "" : " (\(replica.role))")
                    + (replica.state == "active" ? "" : " (\(palette.state(replica.state)))")
                    + (replica.lag > 0 ? " (\(Quantity.count(replica.lag)) behind)" : "")
            }
            let count = group.replicas.count(where: isMember)
            let lacking = group.replicasWanted - count
            let rest = lacking > 0 ? [palette.bad("\(lacking) missing")] : []
            table.add(
                [
                    "\(group.id)", group.engine, palette.state(group.state),
                    "\(group.term)", Quantity.count(group.reads),
                    Quantity.count(group.writes),
                    group.leader.value
                        ?? (group.leaderless == true && group.served != false
                            ? "-" : palette.bad("none")),
                    (replicas + rest).joined(separator: ", "),
                ])
        }
        return table.lines(palette)
    }

    static func shards(_ shards: [ShardView], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            .number("SHARD"), "TABLE", .key("FROM"), .key("TO"), .number("GROUP"), "STATE",
            .number("EPOCH"), .number("RECORDS"), .number("SIZE"), .number("READS/S"),
            .number("WRITES/S"),
        ]
        return palette.table(shards, columns) { shard in
            return [
                "\(shard.id)", shard.table, shard.start.isEmpty ? "(first)" : shard.start,
                shard.end.value ?? "(last)", "\(shard.group)",
                palette.state(shard.state), "\(shard.epoch)",
                Quantity.count(shard.records.value), Quantity.bytes(shard.bytes.value),
                Quantity.count(shard.reads), Quantity.count(shard.writes),
            ]
        }
    }

    static func tables(_ tables: [TableView], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            "TABLE", "PARTITION", "ENGINE", .number("REPLICAS"), .number("SHARDS"), "GROUPS",
            .number("RECORDS"), .number("SIZE"), .number("OPS/S"), "STATE",
        ]
        return palette.table(tables, columns) { entry in
            let ranges = entry.virtualRanges.map { " \($0)" } ?? ""
            return [
                entry.name, entry.partitioning + ranges, entry.engine,
                "\(entry.replicas)" + acks(of: entry) + terms(of: entry),
                "\(entry.shards.count)",
                entry.groups.map(\.description).joined(separator: ","),
                Quantity.count(entry.records), Quantity.bytes(entry.bytes),
                LoadReport.operations(entry.reads, entry.writes), entry.state,
            ]
        }
    }

    /// Returns a suffix such as `, acks all` for the table's `acks` option, or an empty string if it has the default
    /// value.
    private static func acks(of table: TableView) -> String {
        table.acks.isEmpty || table.acks == "majority" ? "" : ", acks \(table.acks)"
    }

    /// Describes the options of a quorum table. The text is empty for other tables.
    private static func terms(of table: TableView) -> String {
        guard let terms = table.quorum else { return "" }
        return ", write \(terms.write), read \(terms.read)"
            + (terms.conflicts == "keep" ? ", keeps conflicts" : "")
            + (terms.sloppy ? ", sloppy" : "")
            + (terms.weak ? ", weak" : "")
    }

    /// Returns one disk for each file system, so that shared free space is counted once.
    private static func fileSystems(of disks: [DiskView]) -> [DiskView] {
        var seen: Set<UInt64> = []
        return disks.filter { disk in
            disk.fileSystem == 0 || seen.insert(disk.fileSystem).inserted
        }
    }

    /// Sums a field over disks, or returns nil if there are none. It saturates, because some
    /// network file systems report the largest possible size.
    private static func sum(_ field: (DiskView) -> UInt64, _ disks: [DiskView]) -> Int? {
        let values = disks.compactMap { Int(exactly: field($0)) }
        guard !values.isEmpty else { return nil }
        return values.reduce(0) { sum, value in
            let (total, overflows) = sum.addingReportingOverflow(value)
            return overflows ? .max : total
        }
    }
}
