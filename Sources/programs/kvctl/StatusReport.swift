// The answers of a controller as lines of text.

import OperatorClient

/// Lines about a `status` answer (or one of its parts: `nodes`, `groups`).
struct StatusReport {
    let status: JSONValue

    init(_ status: JSONValue) { self.status = status }

    /// `degraded: group 2 has no leader; node-3 is down`.
    func verdictLine(_ palette: Palette) -> String {
        Self.verdict(status, palette) + ": " + facts
    }

    /// Of `status` and of `doctor`.
    static func verdict(_ answer: JSONValue, _ palette: Palette) -> String {
        palette.state(answer["verdict"].text)
            + (answer["verdict"].string == "healthy" && !isWhole(answer)
                ? ", with less reserve" : "")
    }

    /// Whether every group has all its replicas. Controllers of 0.1 say so by their verdict alone.
    static func isWhole(_ answer: JSONValue) -> Bool { answer["isWhole"].bool ?? true }

    /// What the verdict rests on.
    var facts: String {
        let findings = status["findings"].elements.map(\.text)
        return findings.isEmpty ? summary : findings.joined(separator: "; ")
    }

    /// What leaves the verdict as it is.
    var notices: [String] { status["notices"].elements.map(\.text) }

    /// `4 nodes (1 spare), 2 groups, 3 tables`.
    var summary: String {
        let nodes = status["nodes"].elements
        let spares = nodes.count { $0["state"].string == "spare" }
        let spareText = spares > 0 ? " (\(Quantity.of(spares, "spare")))" : ""
        return Quantity.of(nodes.count, "node") + spareText + ", "
            + Quantity.of(status["groups"].elements.count, "group") + ", "
            + Quantity.of(status["tables"].int ?? 0, "table")
    }

    func controllers(_ palette: Palette) -> [String] {
        Self.controllers(status["controllers"].elements, palette)
    }

    static func controllers(_ controllers: [JSONValue], _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("CONTROLLER"), .text("ROLE"), .text("ACTING"), .number("TERM"),
            .text("REACHABLE"), .number("LAG"), .text("STATE"), .text("RPC"), .text("ADMIN"),
        ])
        for controller in controllers {
            let isReachable = controller["reachable"].bool ?? false
            let term = controller["term"].int ?? 0
            table.add(
                [
                    controller["name"].text, controller["role"].text, controller["acting"].text,
                    term > 0 ? "\(term)" : "-", isReachable ? "yes" : palette.bad("no"),
                    Quantity.count(controller["lag"].int), palette.state(controller["state"].text),
                    controller["rpc"].text, controller["admin"].text,
                ])
        }
        return table.lines(palette)
    }

    func routers(_ palette: Palette) -> [String] {
        var table = TextTable([.text("ROUTER"), .text("REDIS PROTOCOL"), .text("ADMIN")])
        for router in status["routers"].elements {
            table.add([router["name"].text, router["resp"].text, router["admin"].text])
        }
        return table.lines(palette)
    }

    func nodes(_ palette: Palette) -> [String] {
        // Weights are shown where there are any to compare.
        let hasWeights = Set(status["nodes"].elements.compactMap { $0["weight"].int }).count > 1
        var table = TextTable(
            [.text("NODE"), .number("ID"), .text("STATE"), .text("ZONE")]
                + (hasWeights ? [.number("WEIGHT")] : []) + [
                    .number("REPLICAS"), .number("LEADERS"), .number("HEARTBEAT"),
                    .number("DATA"), .number("DISK FREE"), .text("RPC"), .text("ADMIN"),
                ])
        let nodes = status["nodes"].elements.sorted {
            // node-2 before node-10.
            let (left, right) = ($0["name"].text, $1["name"].text)
            return (left.utf8.count, left) < (right.utf8.count, right)
        }
        for node in nodes {
            let disks = node["disks"].elements
            let bad = disks.compactMap { $0["state"].string }.filter { $0 != "healthy" }
            let state = palette.state(node["state"].text)
            let until = node["maintenanceUntil"].int.map { " until " + OperationReport.time($0) }
            let probation =
                node["probationUntil"].int.map { " (probation until \(OperationReport.time($0)))" }
                ?? ""
            table.add(
                [
                    node["name"].text, node["id"].text,
                    "\(state)\(until ?? "")\(probation)"
                        + (bad.isEmpty ? "" : " (disk \(bad.joined(separator: ",")))"),
                    node["zone"].string.flatMap { $0.isEmpty ? nil : $0 } ?? "-",
                ] + (hasWeights ? [node["weight"].text] : []) + [
                    node["replicas"].text, node["leaders"].text,
                    Quantity.milliseconds(node["heartbeatAgeMillis"].int),
                    Quantity.bytes(Self.sum("dataBytes", disks)),
                    Quantity.bytes(Self.sum("freeBytes", Self.fileSystems(of: disks))),
                    node["rpc"].text, node["admin"].text,
                ])
        }
        return table.lines(palette)
    }

    func groups(_ palette: Palette) -> [String] {
        var table = TextTable([
            .number("GROUP"), .text("ENGINE"), .text("STATE"), .number("TERM"),
            .number("READS/S"), .number("WRITES/S"), .text("LEADER"), .text("REPLICAS"),
        ])
        func isMember(_ replica: JSONValue) -> Bool {
            !["learner", "substitute"].contains(replica["role"].text)
        }
        for group in status["groups"].elements {
            let replicas = group["replicas"].elements.map { replica in
                let state = replica["state"].text
                let lag = replica["lag"].int ?? 0
                return replica["node"].text
                    + (isMember(replica) ? "" : " (\(replica["role"].text))")
                    + (state == "active" ? "" : " (\(palette.state(state)))")
                    + (lag > 0 ? " (\(Quantity.count(lag)) behind)" : "")
            }
            let count = group["replicas"].elements.count(where: isMember)
            let lacking = (group["replicasWanted"].int ?? count) - count
            let rest = lacking > 0 ? [palette.bad("\(lacking) lacking")] : []
            table.add(
                [
                    group["id"].text, group["engine"].text, palette.state(group["state"].text),
                    group["term"].text, Quantity.count(group["reads"].int),
                    Quantity.count(group["writes"].int),
                    group["leader"].string
                        ?? (group["leaderless"].bool == true && group["served"].bool != false
                            ? "-" : palette.bad("none")),
                    (replicas + rest).joined(separator: ", "),
                ])
        }
        return table.lines(palette)
    }

    static func shards(_ shards: [JSONValue], _ palette: Palette) -> [String] {
        var table = TextTable([
            .number("SHARD"), .text("TABLE"), .key("FROM"), .key("TO"), .number("GROUP"),
            .text("STATE"), .number("EPOCH"), .number("RECORDS"), .number("SIZE"),
            .number("READS/S"), .number("WRITES/S"),
        ])
        for shard in shards {
            let start = shard["start"].text
            table.add(
                [
                    shard["id"].text, shard["table"].text, start.isEmpty ? "(first)" : start,
                    shard["end"].string ?? "(last)", shard["group"].text,
                    palette.state(shard["state"].text), shard["epoch"].text,
                    Quantity.count(shard["records"].int), Quantity.bytes(shard["bytes"].int),
                    Quantity.count(shard["reads"].int), Quantity.count(shard["writes"].int),
                ])
        }
        return table.lines(palette)
    }

    static func tables(_ tables: [JSONValue], _ palette: Palette) -> [String] {
        var table = TextTable([
            .text("TABLE"), .text("PARTITION"), .text("ENGINE"), .number("REPLICAS"),
            .number("SHARDS"), .text("GROUPS"), .number("RECORDS"), .number("SIZE"),
            .number("OPS/S"), .text("STATE"),
        ])
        for entry in tables {
            let ranges = entry["virtualRanges"].int.map { " \($0)" } ?? ""
            table.add(
                [
                    entry["name"].text, entry["partitioning"].text + ranges, entry["engine"].text,
                    entry["replicas"].text + acks(of: entry) + terms(of: entry),
                    entry["shards"].text,
                    entry["groups"].text,
                    Quantity.count(entry["records"].int), Quantity.bytes(entry["bytes"].int),
                    LoadReport.operations(entry), entry["state"].text,
                ])
        }
        return table.lines(palette)
    }

    /// Of a table where a write is not answered once a majority has it.
    private static func acks(of table: JSONValue) -> String {
        guard let acks = table["acks"].string, acks != "majority" else { return "" }
        return ", acks \(acks)"
    }

    /// Of a table without a leader.
    private static func terms(of table: JSONValue) -> String {
        let terms = table["quorum"]
        guard let write = terms["write"].int, let read = terms["read"].int else { return "" }
        return ", write \(write), read \(read)"
            + (terms["conflicts"].string == "keep" ? ", keeps conflicts" : "")
            + (terms["sloppy"].bool == true ? ", sloppy" : "")
            + (terms["weak"].bool == true ? ", weak" : "")
    }

    /// One disk of each file system: directories that share one share what is free of it.
    private static func fileSystems(of disks: [JSONValue]) -> [JSONValue] {
        var seen: Set<Int> = []
        return disks.filter { disk in
            guard let id = disk["fileSystem"].int, id != 0 else { return true }
            return seen.insert(id).inserted
        }
    }

    /// The sum of a field over objects; nil when none has it. Some network file systems say that
    /// they have all the bytes that a number can count.
    private static func sum(_ field: String, _ objects: [JSONValue]) -> Int? {
        let values = objects.compactMap { $0[field].int }
        guard !values.isEmpty else { return nil }
        return values.reduce(0) { sum, value in
            let (total, overflows) = sum.addingReportingOverflow(value)
            return overflows ? .max : total
        }
    }
}
