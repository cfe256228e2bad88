// Formats a forecast, and its comparison with the actual outcome.

import AdminAPI
import FleetCore
import Quantities

struct ForecastReport {
    private let forecast: Forecast

    init(_ forecast: Forecast) { self.forecast = forecast }

    func lines(_ palette: Palette) -> [String] {
        var lines = [
            palette.strong("clients") + "  \(clients)", palette.strong("data") + "     \(data)",
            palette.strong("next") + "     \(dangers.joined(separator: "; "))",
        ]
        if let lack = forecast.lack { lines.append("         \(lack)") }
        let span = Double(forecast.until - min(forecast.madeAt, forecast.until)) / 1_000
        lines.append(
            palette.strong("period") + "   \(Quantity.duration(seconds: span))"
                + (forecast.limit.map { ": " + palette.warning($0) } ?? ""))
        lines += forecast.notes.map { "         \($0)" }
        lines += [""] + nodes(palette) + [""]
        if forecast.omitted > 0 {
            lines.append("\(Quantity.grouped(forecast.omitted)) earlier decisions are left out")
        }
        let entries = forecast.events.map {
            TimelineEntryView(
                at: $0.at, until: $0.until, kind: $0.kind, text: $0.text, events: [], nodes: [],
                groups: [])
        }
        lines += EventReport.lines(entries, palette)
        guard !forecast.advice.isEmpty else { return lines }
        lines += [
            "", palette.strong("recommended actions") + " (--plan FILE saves them as a plan)",
        ]
        return lines + forecast.advice.flatMap { ["  \($0.commandLine)", "      \($0.reason)"] }
    }

    private var clients: String {
        let outages = forecast.outages.prefix(5).map(Self.words)
        guard !outages.isEmpty else { return "no outage" }
        return outages.joined(separator: "; ") + (forecast.outages.count > 5 ? "; and more" : "")
    }

    private static func words(_ outage: Forecast.Outage) -> String {
        var text = "outage of " + groups(outage.groups)
        if !outage.tables.isEmpty {
            text += " (" + outage.tables.prefix(5).joined(separator: ", ")
            text += outage.tables.count > 5 ? " and more)" : ")"
        }
        guard let time = outage.lasts else { return text + " with no recovery" }
        return text + " for " + Quantity.milliseconds(Int(time))
    }

    private var data: String {
        let course = forecast.course
        let copied =
            forecast.copiedBytes == 0
            ? "" : "; \(Quantity.bytes(Int(forecast.copiedBytes))) are copied"
        if let whole = course.wholeAfter {
            return "fully replicated after \(Quantity.duration(seconds: Double(whole) / 1_000))"
                + copied
        }
        let isLost = course.left > 0 && forecast.nodes.contains { $0.after == nil }
        guard isLost else { return "fully replicated" + copied }
        return
            "\(Quantity.of(course.left, "lost replica")) not replaced in the simulated period"
            + copied
    }

    private var dangers: [String] {
        let nodes = forecast.dangers.filter { $0.zone == nil }
        let isSingle = nodes.contains { $0.nodes.count == 1 }
        // Groups that stay down are not listed as dangers, but the cluster must not be reported as safe.
        let isDown = forecast.outages.contains { $0.lasts == nil }
        let safe =
            isDown
            ? "no single node failure would stop further groups"
            : "tolerates any single node failure"
        return (isSingle ? [] : [safe])
            + forecast.dangers.map { danger in
                let what =
                    danger.zone.map { "zone \($0)" }
                    ?? danger.nodes.joined(separator: " together with ")
                return "losing \(what) would stop \(Self.groups(danger.groups))"
            }
    }

    static func groups(_ groups: [UInt32]) -> String {
        let names = groups.prefix(8).map(String.init).joined(separator: ", ")
        return (groups.count == 1 ? "group " : "groups ") + names
            + (groups.count > 8 ? " and \(groups.count - 8) more" : "")
    }

    private func nodes(_ palette: Palette) -> [String] {
        return palette.table(forecast.nodes, ForecastReport.columns) { node in
            [node.name, palette.state(node.state)]
                + Self.cells(node.before, node.after, " -> ")
        }
    }

    static let columns: [TextTable.Column] = [
        "NODE", "STATE", .number("REPLICAS"), .number("LEADERS"), .number("OPS/S"),
        .number("SIZE"), .number("DISKS"),
    ]

    /// Returns a node's table cells for two sets of figures, such as before and after. A cell shows both values, joined
    /// by `arrow`, if they differ.
    static func cells(
        _ one: Forecast.Figures?, _ other: Forecast.Figures?, _ arrow: String
    ) -> [String] {
        func cell(_ words: (Forecast.Figures) -> String) -> String {
            let (left, right) = (one.map(words) ?? "-", other.map(words) ?? "-")
            return left == right ? left : left + arrow + right
        }
        return [
            cell { "\($0.replicas)" }, cell { "\($0.leaders)" },
            cell { Quantity.count(Int(clamping: $0.operations)) },
            cell { Quantity.bytes(Int(clamping: $0.bytes)) },
            cell { figures in
                guard figures.totalBytes > 0 else { return "-" }
                let used = figures.totalBytes - min(figures.freeBytes, figures.totalBytes)
                return "\(Int(Double(used) * 100 / Double(figures.totalBytes))) %"
            },
        ]
    }
}

/// A comparison of a saved forecast with what actually happened, for `cluster whatif --compare`.
struct ForecastComparison: Encodable {
    struct Node: Encodable {
        var name: String
        var forecast: Forecast.Figures?
        var fact: Forecast.Figures?
    }

    var madeAt: UInt64
    var forecast: OutageTimeline
    var fact: OutageTimeline
    var nodes: [Node]

    init(_ forecast: Forecast, _ fact: OutageTimeline, _ nodes: [Forecast.Node]) {
        madeAt = forecast.madeAt
        self.forecast = forecast.course
        self.fact = fact
        let names = forecast.nodes.map(\.name)
        let others = nodes.map(\.name).filter { !names.contains($0) }
        self.nodes = (names + others).map { name in
            Node(
                name: name, forecast: forecast.nodes.first { $0.name == name }?.after,
                fact: nodes.first { $0.name == name }?.after)
        }
    }

    func lines(_ palette: Palette) -> [String] {
        var course = TextTable(["", .number("FORECAST"), .number("ACTUAL")])
        if forecast.missedAt != nil {
            func time(_ count: UInt64?) -> String {
                Quantity.milliseconds(count.map { Int(clamping: $0) })
            }
            course.add(["new leaders after", time(forecast.ledAfter), time(fact.ledAfter)])
            course.add(["replicas replaced", "\(forecast.replaced)", "\(fact.replaced)"])
            course.add(["fully replicated after", time(forecast.wholeAfter), time(fact.wholeAfter)])
        }
        let instant = LocalTime(milliseconds: Int(clamping: madeAt))
        var lines = ["forecast of \(instant.day) \(instant.clock)"]
        if forecast.missedAt != nil, fact.missedAt == nil {
            lines.append(palette.warning("the simulated failure has not happened since"))
        }
        if !course.rows.isEmpty { lines += [""] + course.lines(palette) }
        let columns: [TextTable.Column] = ForecastReport.columns.filter { $0.title != "STATE" }
        let table = palette.table(nodes, columns) { node in
            [node.name] + ForecastReport.cells(node.forecast, node.fact, " / ")
        }
        return lines + ["", "nodes, forecast / actual where they differ"] + table
    }
}
