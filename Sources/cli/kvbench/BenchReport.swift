// What a run found, for people and for programs.

import KVBase
import Quantities

struct BenchReport {
    private let options: BenchOptions
    private let counters: BenchCounters
    private let seconds: Double

    init(_ options: BenchOptions, _ counters: BenchCounters, seconds: Double) {
        self.options = options
        self.counters = counters
        self.seconds = seconds
    }

    private static let quantiles: [(name: String, share: Double)] = [
        ("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999),
    ]

    private var succeeded: Int { counters.answered - counters.refused }
    private var loaded: Int { min(options.records, succeeded * options.batch) }
    /// The successful requests per second.
    private var throughput: Double { Double(succeeded) / seconds }
    private var errors: [(kind: String, count: Int)] {
        counters.errors.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    }

    var text: String {
        var lines = [
            "\(options.workload.rawValue) (\(options.dialect.rawValue)): \(counters.answered) requests"
                + " in \(Quantity.decimal(seconds, digits: 2)) s over \(options.connections) connections"
                + " with \(options.pipeline) in flight each"
                + (options.rate.map { ", target rate \($0)/s" } ?? ""),
            "throughput  \(Quantity.decimal(throughput, digits: 0)) requests/s"
                + (options.batch == 1 ? "" : " of \(options.batch) keys"),
        ]
        let latencies =
            Self.quantiles.map {
                "\($0.name) \(Self.milliseconds(counters.latency.quantile($0.share)))"
            }
            + ["max \(Self.milliseconds(counters.latency.max))"]
        lines.append("latency     " + latencies.joined(separator: ", ") + " ms")
        if options.rate != nil {
            lines.append(
                "queueing    p99 \(Self.milliseconds(counters.queueing.quantile(0.99))), max"
                    + " \(Self.milliseconds(counters.queueing.max)) ms of it, before sending")
        }
        let stalls = counters.stalls.byKey
        if stalls.count > 0 {
            let quantiles = Self.quantiles.map {
                "\($0.name) \(Self.milliseconds(stalls.quantile($0.share)))"
            }
            lines.append(
                "stalls      "
                    + (quantiles + ["max \(Self.milliseconds(stalls.max))"])
                    .joined(separator: ", ") + " ms of \(stalls.count) keys")
        }
        lines.append("silence     \(Self.milliseconds(counters.stalls.silence.count)) ms")
        if counters.absent > 0 { lines.append("absent      \(counters.absent)") }
        let kinds = errors.map { "\($0.kind) \($0.count)" }.joined(separator: ", ")
        lines.append("errors      " + (kinds.isEmpty ? "none" : kinds))
        if options.workload == .load {
            lines.append("loaded      \(loaded) of \(options.records) records")
        }
        return lines.joined(separator: "\n")
    }

    var json: String {
        let stalls = counters.stalls.byKey
        let stallMicros =
            stalls.count == 0
            ? "null" : "{\"keys\":\(stalls.count),\(Self.micros(stalls).joined(separator: ","))}"
        let latencies =
            Self.micros(counters.latency)
            + ["\"mean\":\(Quantity.decimal(counters.latency.mean / 1e3))"]
        let queueingMicros =
            options.rate == nil
            ? "null" : "{\(Self.micros(counters.queueing).joined(separator: ","))}"
        let sizes =
            options.valueBytes.count == 1 ? "\(options.valueBytes[0])" : "\(options.valueBytes)"
        // Error kinds are protocol words, so characters that would need JSON escaping are simply dropped.
        let kinds = errors.map { kind, count in
            "\"\(String(kind.filter { $0.isASCII && $0 != "\"" && $0 != "\\" && $0 >= " " }))\":\(count)"
        }
        return "{\"workload\":\"\(options.workload.rawValue)\""
            + ",\"command\":\"\(options.dialect.rawValue)\""
            + ",\"connections\":\(options.connections),\"pipeline\":\(options.pipeline)"
            + ",\"records\":\(options.records),\"valueBytes\":\(sizes)"
            + ",\"batch\":\(options.batch),\"wait\":\(options.replicas)"
            + ",\"rate\":\(options.rate.map(String.init) ?? "null")"
            + ",\"seconds\":\(Quantity.decimal(seconds, digits: 3)),\"requests\":\(counters.answered)"
            + ",\"throughput\":\(Quantity.decimal(throughput)),\"absent\":\(counters.absent)"
            + ",\"latencyMicros\":{\(latencies.joined(separator: ","))}"
            + ",\"queueingMicros\":\(queueingMicros)"
            + ",\"stallMicros\":\(stallMicros)"
            + ",\"silenceMicros\":\(Quantity.decimal(Double(counters.stalls.silence.count) / 1e3))"
            + ",\"errors\":{\(kinds.joined(separator: ","))}}"
    }

    /// The SVG that --plot asks for; nil without that flag.
    var plot: String? {
        counters.timeline.map {
            TimelinePlot(
                title:
                    "kvbench \(options.workload.rawValue): \(options.connections) connections with"
                    + " \(options.pipeline) in flight each"
                    + (options.rate.map { ", target rate \($0) requests/s" } ?? ""),
                timeline: $0, duration: seconds
            ).svg
        }
    }

    /// Returns the histogram's quantiles in microseconds, as members of a JSON object.
    private static func micros(_ histogram: LogLinearHistogram) -> [String] {
        (quantiles.map { ($0.name, histogram.quantile($0.share)) } + [("max", histogram.max)])
            .map { name, value in "\"\(name)\":\(Quantity.decimal(Double(value) / 1e3))" }
    }

    private static func milliseconds(_ nanoseconds: UInt64) -> String {
        Quantity.decimal(Double(nanoseconds) / 1e6, digits: 2)
    }

}
