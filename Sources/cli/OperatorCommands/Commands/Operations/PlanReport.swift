// Plans as lines of text.

import OperatorClient
import Quantities

enum PlanReport {
    /// Lines about a plan document.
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
        let skipped = plan.skipped
        if !skipped.isEmpty { lines += ["", palette.strong("REJECTED")] }
        for entry in skipped {
            let what = entry.group.map { "group \($0)" } ?? entry.node ?? "-"
            lines.append("\(what): \(entry.reason)")
        }
        return lines
    }

    static func line(_ method: MoveMethodView) -> String {
        "  method   \(method.kind): \(method.reason)"
    }

    /// What is copied, and about how long that takes.
    private static func copies(_ plan: PlanDocument) -> [String] {
        guard let bytes = plan.bytes.value else {
            return ["  copies   unknown: the size has not been measured yet"]
        }
        guard bytes > 0 else { return ["  copies   nothing"] }
        let records = plan.records.map { ", \(Quantity.grouped($0)) records" } ?? ""
        let time = plan.seconds.value.map {
            "about \(Quantity.duration(seconds: Double($0))), at the rate of the last copy"
        }
        return [
            "  copies   \(Quantity.bytes(bytes))\(records)",
            "  takes    " + (time ?? "unknown: no copy has been timed yet"),
        ]
    }

    private static func replacements(_ entries: [ReplacementView], _ palette: Palette) -> [String] {
        var table = TextTable([
            .number("GROUP"), .text("FROM"), .text("TO"), .number("DISK"), .number("TO COPY"),
            .number("DISK FREE"), .text("REJECTED"),
        ])
        for entry in entries {
            let skipped = entry.skipped.map {
                "\($0.node ?? "-"): \($0.reason)"
            }
            table.add(
                [
                    String(entry.group), entry.from ?? "-", entry.to, String(entry.disk),
                    Quantity.bytes(entry.bytes), Quantity.bytes(entry.freeBytes),
                    skipped.isEmpty ? "-" : skipped.joined(separator: "; "),
                ])
        }
        return table.lines(palette)
    }

    /// What each group or node has before and after.
    private static func forecasts(
        _ title: String, _ entries: [ForecastView], _ palette: Palette
    ) -> [String] {
        let hasShards = entries.contains { $0.after.shards != nil }
        let hasReplicas = entries.contains { $0.after.replicas != nil }
        var columns: [TextTable.Column] = [.text(title), .number("OPS/S"), .number("SIZE")]
        if hasShards { columns.append(.number("SHARDS")) }
        if hasReplicas { columns += [.number("REPLICAS"), .number("LEADERS")] }
        var table = TextTable(columns)
        for entry in entries {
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
            table.add(cells)
        }
        return table.lines(palette)
    }
}
