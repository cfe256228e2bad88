import Glibc
import OperatorClient
import Quantities

/// Shows the busiest tables, groups and shards.
enum TopCommand {
    static let command = Command(
        path: ["load", "top"],
        summary: "show the busiest tables, groups and shards (hot shards)",
        details: """
            Shows requests per second, as counted by group leaders over the last few seconds.
            The rows are ranked by COST, their share of the CPU time of all requests.
            On a terminal it refreshes until Ctrl-C, unless --once or -o json is given.
            """,
        flags: [
            .toggle("once", "print once and exit"),
            .option("limit", "N", "groups and shards shown; default: 10 of each"),
            .option("interval", "TIME", "refresh interval; default: 1s"),
        ],
        examples: [
            "load top --dir /tmp/rk", "load top --once --limit 3 --dir /tmp/rk -o json",
        ],
        run: top)

    private static func top(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let limit = try invocation.int("limit", in: 1...1_000) ?? 10
        let interval = try invocation.seconds("interval") ?? 1
        let request = API.Top(limit: limit)
        guard Terminal.outputIsTTY, !invocation.has("once"), !invocation.wantsJSON else {
            return try invocation.output.show(request, from: Cluster(invocation)) {
                LoadReport.lines($0, $1)
            }
        }
        let cluster = try Cluster(invocation)
        let palette = Palette(invocation)
        var view = try cluster.call(request).body
        var refreshError = ""
        let signals = SignalWatch()
        // The alternate screen preserves the terminal's earlier content.
        Terminal.enterFullScreen()
        defer { Terminal.leaveFullScreen() }
        repeat {
            let lines = LoadReport.lines(view, palette) + [""]
            Terminal.redraw(lines + [palette.strong("Ctrl-C to quit") + refreshError])
            if signals.waitForStop(milliseconds: Int(interval * 1000)) { return .ok }
            do throws(Failure) {
                view = try cluster.call(request).body
                refreshError = ""
            } catch {
                refreshError = "  " + palette.bad("refresh failed: \(error.message)")
            }
        } while true
    }
}

/// Formats the load of tables, groups and shards.
enum LoadReport {
    static func lines(_ top: TopView, _ palette: Palette) -> [String] {
        tables(top.tables, palette) + [""] + groups(top.groups, palette)
            + [""] + shards(top.shards, palette)
    }

    private static func tables(_ tables: [TopView.TableLine], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] =
            [
                "TABLE", .number("OPS/S"), .number("READS/S"), .number("WRITES/S"),
            ] + costColumn(tables.first?.costPercent)
        return palette.table(tables, columns) { table in
            [
                table.name, operations(table.reads, table.writes), Quantity.count(table.reads),
                Quantity.count(table.writes),
            ] + cost(table.costPercent)
        }
    }

    private static func groups(_ groups: [TopView.GroupLine], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] =
            [
                .number("GROUP"), "LEADER", .number("OPS/S"), .number("READS/S"),
                .number("WRITES/S"), .number("SHARDS"), .number("RECORDS"), .number("SIZE"),
            ] + costColumn(groups.first?.costPercent)
        return palette.table(groups, columns) { group in
            [
                String(group.id),
                group.leader.value
                    ?? (group.leaderless == true ? "-" : palette.bad("none")),
                operations(group.reads, group.writes), Quantity.count(group.reads),
                Quantity.count(group.writes), String(group.shards),
                Quantity.count(group.records), Quantity.bytes(group.bytes),
            ] + cost(group.costPercent)
        }
    }

    private static func shards(_ shards: [TopView.ShardLine], _ palette: Palette) -> [String] {
        guard !shards.isEmpty else { return ["no shard is receiving requests"] }
        let columns: [TextTable.Column] =
            [
                .number("SHARD"), "TABLE", .number("OPS/S"), .key("HOTTEST KEY"),
                .key("FROM"), .key("TO"), .number("GROUP"), .number("READS/S"), .number("WRITES/S"),
                .number("RECORDS"), .number("SIZE"),
            ] + costColumn(shards.first?.costPercent)
        return palette.table(shards, columns) { shard in
            let hottest = shard.hottest.map {
                "\($0) (\(shard.hottestPercent ?? 0) %)"
            }
            return [
                String(shard.id), shard.table, operations(shard.reads, shard.writes),
                hottest ?? "-",
                shard.start.isEmpty ? "(first)" : shard.start, shard.end.value ?? "(last)",
                String(shard.group), Quantity.count(shard.reads),
                Quantity.count(shard.writes), Quantity.count(shard.records.value),
                Quantity.bytes(shard.bytes.value),
            ] + cost(shard.costPercent)
        }
    }

    /// Returns the COST column, or an empty array if `percent` is nil because the controller is too old to report
    /// costs.
    private static func costColumn(_ percent: UInt8?) -> [TextTable.Column] {
        percent == nil ? [] : [.number("COST")]
    }

    private static func cost(_ percent: UInt8?) -> [String] {
        percent.map { ["\($0) %"] } ?? []
    }

    /// Formats the sum of reads and writes per second, or `-` if they were not reported.
    static func operations<Rate: UnsignedInteger>(_ reads: Rate?, _ writes: Rate?) -> String {
        guard let reads, let writes else { return "-" }
        return Quantity.count(UInt64(reads) &+ UInt64(writes))
    }
}
