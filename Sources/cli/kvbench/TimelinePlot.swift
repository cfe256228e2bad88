import Glibc
import KVBase
import Quantities

/// Draws a run's throughput and latency as a self-contained SVG, which follows the reader's light
/// or dark theme.
struct TimelinePlot {
    private let title: String
    private let slices: [Timeline.Slice]
    /// The length of a time slice, in seconds.
    private let width: Double
    /// The duration of the run, in seconds.
    private let duration: Double

    init(title: String, timeline: Timeline, duration: Double) {
        self.title = title
        self.duration = duration
        width = Double(timeline.width.count) / 1e9
        // Drop the last slice if the run ended early in it, because its rates would be unreliable.
        let isLastShort = duration < (Double(timeline.slices.count) - 0.5) * width
        slices =
            isLastShort && timeline.slices.count > 1 ? timeline.slices.dropLast() : timeline.slices
    }

    /// The bounds of the plot areas, in SVG units.
    private static let left = 70.0
    private static let right = 880.0
    private static let throughputArea = (top: 90.0, bottom: 270.0)
    private static let latencyArea = (top: 340.0, bottom: 560.0)
    private static let quantiles: [(name: String, style: String, share: Double)] = [
        ("p50", "a", 0.5), ("p99", "b", 0.99), ("max", "d", 1),
    ]

    var svg: String {
        let latencies = slices.filter { $0.latency.count > 0 }.map(\.latency)
        let fastest = latencies.map { $0.quantile(0.5) }.min() ?? 1
        let slowest = latencies.map(\.max).max() ?? 1
        let scale = LogScale(
            from: Double(max(1, fastest)) / 1e6, to: Double(max(1, slowest)) / 1e6,
            area: Self.latencyArea)
        return
            ([Self.head, text(Self.left, 34, "title", title)]
            + throughput + timeAxis(Self.throughputArea) + latency(scale)
            + timeAxis(Self.latencyArea) + ["</svg>", ""]).joined(separator: "\n")
    }

    private static let head = """
        <svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 900 600" font-family="system-ui, sans-serif" \
        font-size="13">
        <style>
        .paper { fill: #fff } text { fill: #6e7781 } .name, .title { fill: #24292f }
        .title { font-size: 16px; font-weight: 600 }
        path { fill: none; stroke-width: 1.8; stroke-linejoin: round } .grid { stroke: #d8dee4; stroke-width: 1 }
        .a { stroke: #0969da } .b { stroke: #bf8700 } .c { stroke: #cf222e } .d { stroke: #8c959f }
        @media (prefers-color-scheme: dark) {
          .paper { fill: #0d1117 } text { fill: #9198a1 } .name, .title { fill: #e6edf3 }
          .grid { stroke: #30363d }
          .a { stroke: #58a6ff } .b { stroke: #e3b341 } .c { stroke: #ff7b72 } .d { stroke: #6e7681 }
        }
        </style>
        <rect class="paper" width="900" height="600"/>
        """

    // MARK: The two areas

    private var throughput: [String] {
        let area = Self.throughputArea
        let rates = slices.indices.map { index in
            let slice = slices[index]
            return (Double(slice.latency.count), Double(slice.errors), seconds(of: index))
        }
        let answered = rates.map { ($0.0 - $0.1) / $0.2 }
        let errors = rates.map { $0.1 / $0.2 }
        let step = Self.roundStep(max(1, answered.max() ?? 1, errors.max() ?? 1) / 4)
        let top = step * (max(1, answered.max() ?? 1, errors.max() ?? 1) / step).rounded(.up)
        func height(_ rate: Double) -> Double {
            area.bottom - (area.bottom - area.top) * rate / top
        }
        var lines = legend(
            area, "requests/s", errors.contains { $0 > 0 } ? [("errors/s", "c")] : [])
        for tick in 0...Int((top / step).rounded()) {
            lines += gridLine(
                height(Double(tick) * step), Quantity.grouped(Int((Double(tick) * step).rounded())))
        }
        lines.append(curve(answered.map(height), "a"))
        if errors.contains(where: { $0 > 0 }) { lines.append(curve(errors.map(height), "c")) }
        return lines
    }

    private func latency(_ scale: LogScale) -> [String] {
        var lines = legend(
            Self.latencyArea, "latency, ms", Self.quantiles.map { ($0.name, $0.style) })
        for tick in scale.ticks { lines += gridLine(scale.height(tick), Self.short(tick)) }
        for quantile in Self.quantiles.reversed() {
            let heights = slices.map { slice -> Double? in
                guard slice.latency.count > 0 else { return nil }
                return scale.height(Double(slice.latency.quantile(quantile.share)) / 1e6)
            }
            lines.append(curve(heights, quantile.style))
        }
        return lines
    }

    // MARK: Pieces

    /// The length of the slice at `index` in seconds. The run may have ended within the last one.
    private func seconds(of index: Int) -> Double {
        max(width / 10, min(width, duration - Double(index) * width))
    }

    private func xPosition(_ seconds: Double) -> Double {
        Self.left + (Self.right - Self.left) * seconds / max(duration, 1e-3)
    }

    /// Draws a line through the middles of the slices, with a gap where a height is nil.
    private func curve(_ heights: [Double?], _ style: String) -> String {
        var path = ""
        var isDrawing = false
        for (index, height) in heights.enumerated() {
            guard let height else {
                isDrawing = false
                continue
            }
            let middle = Double(index) * width + seconds(of: index) / 2
            path += "\(isDrawing ? "L" : "M")\(Self.short(xPosition(middle))) \(Self.short(height))"
            // Make an isolated point visible.
            if !isDrawing { path += "h0.1" }
            isDrawing = true
        }
        return "<path class=\"\(style)\" d=\"\(path)\"/>"
    }

    private func legend(
        _ area: (top: Double, bottom: Double), _ name: String, _ curves: [(String, String)]
    ) -> [String] {
        var lines = [text(Self.left, area.top - 18, "name", name)]
        var x = Self.left + 110
        for (name, style) in curves {
            lines.append("<path class=\"\(style)\" d=\"M\(x) \(area.top - 22)h18\"/>")
            lines.append(text(x + 24, area.top - 18, "", name))
            x += 90
        }
        return lines
    }

    private func gridLine(_ height: Double, _ label: String) -> [String] {
        [
            "<path class=\"grid\" d=\"M\(Self.left) \(Self.short(height))H\(Self.right)\"/>",
            text(Self.left - 8, height + 4, "", label, anchor: "end"),
        ]
    }

    private func timeAxis(_ area: (top: Double, bottom: Double)) -> [String] {
        let step = Self.roundStep(duration / 8)
        return stride(from: 0, through: duration, by: step).map {
            text(xPosition($0), area.bottom + 20, "", "\(Self.short($0)) s", anchor: "middle")
        }
    }

    private func text(
        _ x: Double, _ y: Double, _ style: String, _ words: String, anchor: String = "start"
    ) -> String {
        "<text class=\"\(style)\" x=\"\(Self.short(x))\" y=\"\(Self.short(y))\" text-anchor=\"\(anchor)\">"
            + "\(words)</text>"
    }

    /// Rounds `least` up to 1, 2 or 5 times a power of ten.
    private static func roundStep(_ least: Double) -> Double {
        let power = pow(10, floor(log10(least)))
        return [1, 2, 5, 10].map { $0 * power }.first { $0 >= least * 0.999 } ?? 10 * power
    }

    /// Formats a number with two decimals, or three below 0.1, without trailing zeros.
    private static func short(_ number: Double) -> String {
        let digits = number > 0 && number < 0.1 ? 3 : 2
        var text = Quantity.decimal(number, digits: digits)
        while text.hasSuffix("0") { text.removeLast() }
        if text.hasSuffix(".") { text.removeLast() }
        return text
    }

}

/// A logarithmic axis of milliseconds.
private struct LogScale {
    private let least: Double
    private let most: Double
    private let area: (top: Double, bottom: Double)

    init(from least: Double, to most: Double, area: (top: Double, bottom: Double)) {
        self.least = pow(10, floor(log10(least)))
        self.most = max(self.least * 10, pow(10, ceil(log10(most))))
        self.area = area
    }

    var ticks: [Double] {
        let decades = Int(log10(most / least).rounded())
        return (0...decades).map { least * pow(10, Double($0)) }
    }

    func height(_ value: Double) -> Double {
        let share = log10(max(least, value) / least) / log10(most / least)
        return area.bottom - (area.bottom - area.top) * share
    }
}
