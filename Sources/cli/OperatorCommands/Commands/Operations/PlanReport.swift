// Plans as lines of text.

import Quantities

enum PlanReport {
    static func lines(_ plan: PlanDocument, _ palette: Palette) -> [String] {
        var lines = [palette.strong("plan") + ": " + plan.summary]
        if let grounds = plan.grounds, !grounds.isEmpty {
            lines.append("  because  \(grounds)")
        }
        if let warning = plan.warning {
            lines.append("  \(palette.warning("warning"))  \(warning)")
        }
        if let method = plan.method { lines.append(line(method)) }
        lines += copies(plan)
        lines.append("  pause    \(plan.pause)")
        for (number, step) in plan.steps.enumerated() {
            lines.append("  \(number == 0 ? "steps  " : "       ")  \(number + 1). \(step)")
        }
        for section in [
            replacements(plan.replacements ?? [], palette),
            forecasts("GROUP", plan.groups, palette),
            forecasts("NODE", plan.nodes, palette),
        ] where section.count > 1 {
            lines.append("")
            lines += section
        }
        if !plan.skipped.isEmpty { lines += ["", palette.strong("REJECTED")] }
        for entry in plan.skipped {
            let what = entry.group.map { "group \($0)" } ?? entry.node ?? "-"
            lines.append("\(what): \(entry.reason)")
        }
        return lines
    }

    static func line(_ method: MoveMethodView) -> String {
        "  method   \(method.kind): \(method.reason)"
    }

    /// Formats the amount of data to copy and the estimated duration.
    private static func copies(_ plan: PlanDocument) -> [String] {
        guard let bytes = plan.bytes.value else {
            return ["  copies   unknown: the size has not been measured yet"]
        }
        guard bytes > 0 else { return ["  copies   nothing"] }
        let records = plan.records.map { ", \(Quantity.grouped($0)) records" } ?? ""
        return [
            "  copies   \(Quantity.bytes(bytes))\(records)",
            durationLine(seconds: plan.seconds.value),
        ]
    }

    static func durationLine(seconds: UInt64?) -> String {
        guard let seconds else { return "  takes    unknown: no copy has been timed yet" }
        let duration = Quantity.duration(seconds: Double(seconds))
        return "  takes    about \(duration), at the rate of the last copy"
    }

    private static func replacements(_ entries: [ReplacementView], _ palette: Palette) -> [String] {
        let columns: [TextTable.Column] = [
            .number("GROUP"), "FROM", "TO", .number("DISK"), .number("TO COPY"),
            .number("DISK FREE"), "REJECTED",
        ]
        return palette.table(entries, columns) { entry in
            let skipped = entry.skipped.map {
                "\($0.node ?? "-"): \($0.reason)"
            }
            return [
                String(entry.group), entry.from ?? "-", entry.to, String(entry.disk),
                Quantity.bytes(entry.bytes), Quantity.bytes(entry.freeBytes),
                skipped.isEmpty ? "-" : skipped.joined(separator: "; "),
            ]
        }
    }

    /// Formats a table of each group's or node's load before and after the plan.
    private static func forecasts(
        _ title: String, _ entries: [ForecastView], _ palette: Palette
    ) -> [String] {
        let hasShards = entries.contains { $0.after.shards != nil }
        let hasReplicas = entries.contains { $0.after.replicas != nil }
        var columns: [TextTable.Column] = [.text(title), .number("OPS/S"), .number("SIZE")]
        if hasShards { columns.append(.number("SHARDS")) }
        if hasReplicas { columns += [.number("REPLICAS"), .number("LEADERS")] }
        return palette.table(entries, columns) { entry in
            func change(_ format: (ForecastView.Figures) -> String) -> String {
                let before = format(entry.before)
                let after = format(entry.after)
                return before == after ? after : "\(before) -> \(after)"
            }
            let name = title == "GROUP" ? entry.group.map(String.init) : entry.node
            var cells = [
                name ?? "new", change { Quantity.count($0.operations.value) },
                change { Quantity.bytes($0.bytes.value) },
            ]
            if hasShards { cells.append(change { Quantity.count($0.shards) }) }
            if hasReplicas {
                cells += [
                    change { Quantity.count($0.replicas) }, change { Quantity.count($0.leaders) },
                ]
            }
            return cells
        }
    }
}
