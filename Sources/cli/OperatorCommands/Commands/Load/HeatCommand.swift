// `load heat`: a text heat map of load by key range.

import AdminAPI
import Glibc
import OperatorClient
import Quantities

/// Shows the history of load by key range.
enum HeatCommand {
    static let command = Command(
        path: ["load", "heat"],
        summary: "find hot shards: a heat map of load by key range over time",
        details: """
            Rows are key ranges and columns are time steps; the default period is the last hour.
            Each character of the scale means twice the load of the previous one. Letters mark
            controller decisions and leader changes, listed with commands to inspect or undo them.
            """,
        positionals: [Positional(name: "TABLE", isRequired: false, kind: .table)],
        flags: [
            .option(
                "by", "WHAT",
                choices: ["requests", "reads", "writes", "bytes", "time", "slow"],
                "requests (default), reads, writes, bytes, time (spent by nodes), or slow (requests)"
            ),
            .option("node", "NODE", "only load on this node, within the last day"),
            .option(
                "client", "NAME",
                "only load from this client (or user, if unnamed), within the last day"
            ),
            QueryWindow.sinceFlag, .option("until", "TIME", "only load before this time"),
            .option("limit", "N", "maximum number of rows; default: 30"),
        ],
        examples: [
            "load heat --dir /tmp/rk",
            "load heat orders --since yesterday --by time --dir /tmp/rk",
            "load heat orders --since 18:00 --until 19:00 --dir /tmp/rk -o json",
            "load heat --node node-1 --dir /tmp/rk",
            "load heat --client cart --by bytes --dir /tmp/rk",
        ],
        run: heat)

    private static func heat(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let span = try QueryWindow(invocation, limitMax: 1_000)
        var request = API.Heat(since: span.since, until: span.until, limit: span.limit)
        (request.table, request.by) = (invocation.argument(0), invocation.string("by"))
        (request.node, request.name) = (invocation.string("node"), invocation.string("client"))
        if !invocation.wantsJSON {
            request.columns = HeatReport.columns(namesTables: request.table == nil)
        }
        let view = try Cluster(invocation).call(request)
        return invocation.output.print(view) { HeatReport($0, table: request.table).lines($1) }
    }
}

/// Draws the load history as a heat map of characters.
struct HeatReport {
    /// The characters of the map's cells. The first means no load, and each later one twice the load of the previous.
    private static let scale = Array(" .:-=+*#%@")
    private static let letters = Array("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ")
    private static let labelWidth = 16

    private let view: HeatView
    private let table: String?
    private let columns: [HeatView.Column]
    private let rows: [HeatView.Row]
    /// The newest events shown on the map, such as splits, with the letter that marks their cell. At most 52.
    private let marks: [(letter: Character, mark: HeatView.Mark)]
    /// The highest rate per second in any cell.
    private let maxRate: Double

    /// Prepares to draw `view`. `table` is the table that was requested, or nil for all tables.
    init(_ view: HeatView, table: String?) {
        self.view = view
        self.table = table
        columns = view.columns
        rows = view.rows
        var markedCells: [[Int?]] = []
        marks = view.marks.suffix(Self.letters.count).map { mark in
            let index = [mark.row.value, mark.column]
            if !markedCells.contains(index) { markedCells.append(index) }
            return (Self.letters[markedCells.firstIndex(of: index) ?? 0], mark)
        }
        let seconds = columns.map { Double($0.seconds) }
        maxRate =
            rows.flatMap { row in
                zip(row.amounts, seconds).map { Self.rate($0, $1) }
            }.max() ?? 0
    }

    /// Returns the number of time columns that fit on the terminal beside the row labels, but at least 20.
    /// `namesTables` is true if the labels include the table name.
    static func columns(namesTables: Bool) -> Int {
        let labels = namesTables ? 3 : 2
        return max(20, Terminal.size().columns - labels * (labelWidth + 2))
    }

    private static func rate(_ amount: UInt64, _ seconds: Double) -> Double {
        seconds > 0 ? Double(amount) / seconds : 0
    }

    func lines(_ palette: Palette) -> [String] {
        let notes = view.notes.map { TextTable.plain($0) }
        guard !columns.isEmpty else {
            return [showsSlowRequests ? emptyMessage : "no load was recorded in this period"]
                + notes
        }
        let labels = self.labels
        let width = TextTable.width(labels[0]) + 2
        let indent = String(repeating: " ", count: width)
        var lines = [palette.strong(title), indent + timeAxis]
        let above = marksAbove
        if !above.isEmpty { lines.append(indent + palette.strong(above)) }
        for (index, row) in rows.enumerated() {
            let dropped = row.dropped == true ? "  (dropped)" : ""
            lines.append("\(labels[index])  \(picture(of: row, at: index, palette))\(dropped)")
        }
        if rows.isEmpty {
            return lines + [emptyMessage] + notes + legend(palette)
        }
        let scale = String(Self.scale.dropFirst())
        lines.append("")
        lines.append(
            "\(scale)  up to \(amount(maxRate)), each twice the one before\(noDataLegend)")
        return lines + notes + legend(palette)
    }

    private var showsSlowRequests: Bool { view.by == "slow" }
    private var client: String? { view.client.map(TextTable.plain) }

    /// The message for a heat map without rows.
    private var emptyMessage: String {
        let isConfined = table != nil || client != nil || view.node != nil
        if showsSlowRequests {
            return "no \(isConfined ? "matching " : "")slow requests in this period"
        }
        return isConfined ? "no matching requests in this period" : "no requests in this period"
    }

    // MARK: Time

    private var stepMinutes: Int { Int(view.stepSeconds / 60) }
    private var isLong: Bool { columns.count * stepMinutes > 24 * 60 }

    private func time(_ milliseconds: UInt64) -> LocalTime {
        LocalTime(milliseconds: Int(clamping: milliseconds))
    }

    private var title: String {
        let first = columns.first.map { time($0.at).day } ?? ""
        let measure = showsSlowRequests ? "slow requests" : view.by
        let what = "\(measure) of \(client.map { "\($0) to " } ?? "")\(table ?? "all tables")"
        let step = Quantity.duration(seconds: Double(stepMinutes * 60))
        return "\(what), a column is \(step); from \(first)"
    }

    /// The line above the map, which labels some of the columns with their start time.
    private var timeAxis: String {
        var axis = ""
        for (index, column) in columns.enumerated() where axis.isEmpty || axis.count + 2 <= index {
            let time = time(column.at)
            let clock = String(time.clock.prefix(5))
            let day = String(time.day.dropFirst(5).prefix(5))
            let text = "|" + (isLong ? "\(day) \(clock)" : clock)
            guard index + text.count <= columns.count || index == 0 else { break }
            axis += String(repeating: " ", count: index - axis.count) + text
        }
        return axis
    }

    // MARK: Rows

    private var labels: [String] {
        let isFiltered = client != nil || view.node != nil
        let rest = showsSlowRequests || isFiltered ? "(the rest)" : "(small tables)"
        let cells = rows.map { row -> [String] in
            if table != nil, row.table.value == nil { return [rest, ""] }
            return (table == nil ? [row.table.value ?? rest] : [])
                + [row.start.isEmpty ? "(first)" : row.start, row.end.value ?? "(last)"]
        }
        guard let count = cells.first?.count else { return [""] }
        let short = cells.map { $0.map(Self.short) }
        let widths = (0..<count).map { column in short.map { $0[column].count }.max() ?? 0 }
        return short.map { cells in
            zip(cells, widths).map { $0 + String(repeating: " ", count: $1 - $0.count) }
                .joined(separator: "  ")
        }
    }

    /// Shortens a row label in the middle, because adjacent keys often share a prefix.
    private static func short(_ text: String) -> String {
        text.count > labelWidth ? "\(text.prefix(6))..\(text.suffix(labelWidth - 8))" : text
    }

    private func picture(of row: HeatView.Row, at index: Int, _ palette: Palette) -> String {
        var picture = ""
        for (column, (amount, about)) in zip(row.amounts, columns).enumerated() {
            let mark = marks.last {
                $0.mark.row.value == index && $0.mark.column == column
            }
            if let mark {
                picture += palette.strong(String(mark.letter))
                continue
            }
            let seconds = Double(about.seconds)
            guard seconds > 0 else {
                picture += "?"
                continue
            }
            let level = level(Self.rate(amount, seconds))
            let character = String(Self.scale[level])
            picture +=
                level > 7
                ? palette.bad(character)
                : level > 4 ? palette.warning(character) : character
        }
        return picture
    }

    /// Returns the index in `scale` of the character for `rate`.
    private func level(_ rate: Double) -> Int {
        guard rate > 0, maxRate > 0 else { return 0 }
        return max(1, Self.scale.count - 1 - Int(log2(maxRate / rate)))
    }

    private var noDataLegend: String {
        columns.contains { $0.seconds == 0 } ? "; ?: no data" : ""
    }

    private func amount(_ rate: Double) -> String {
        let count = rate < 10 ? Quantity.fine(rate) : Quantity.count(Int(min(rate, 1e15)))
        return switch view.by {
        case "bytes" where rate < 10: "\(count) B/s"
        case "bytes": "\(Quantity.bytes(Int(min(rate, 1e15))))/s"
        case "slow": "\(Int((min(rate, 1e6) * Double(stepMinutes) * 60).rounded())) in a column"
        // The rate is in microseconds per second.
        case "time": "\(Quantity.fine(min(rate, 1e12) / 10_000)) % of a node's time"
        default: "\(count) \(view.by)/s"
        }
    }

    // MARK: Decisions

    /// The line above the map with the letters of events that do not concern exactly one row.
    private var marksAbove: String {
        var line = [Character](repeating: " ", count: columns.count)
        for (letter, mark) in marks where mark.row.value == nil {
            if line.indices.contains(mark.column) { line[mark.column] = letter }
        }
        return line.allSatisfy { $0 == " " } ? "" : String(line)
    }

    private func legend(_ palette: Palette) -> [String] {
        guard !marks.isEmpty else { return [] }
        var lines = [""]
        let omitted = view.omitted + view.marks.count - marks.count
        if omitted > 0 {
            lines.append("\(Quantity.grouped(omitted)) earlier events: kvctl cluster events")
        }
        for (letter, mark) in marks {
            let time = time(mark.at)
            let day = isLong ? time.day.dropFirst(5).prefix(5) + " " : ""
            lines.append(
                "\(palette.strong(String(letter)))  \(day)\(time.clock)  \(mark.text)")
            let undo = mark.undo.value.map { "; to undo: \($0)" } ?? ""
            lines.append("   \(mark.show)\(undo)")
        }
        return lines
    }
}
