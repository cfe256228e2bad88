import Compression
import KVBase
import Metrics
import Quantities
import Synchronization
import Threads

/// Implements `kvbench observe`: measures the cost of the counters and histograms that every request updates.
enum ObservationCost {
    private static let rounds: UInt64 = 20_000_000
    /// The number of groups on the simulated metrics page. Each has one series in every metric family.
    private static let groups = 1_000
    private static let families = 4

    static func run() throws(DatabaseError) -> String {
        let registry = MetricsRegistry()
        let counter = registry.counter("kv_measured_total", "Measured.")
        let histogram = registry.histogram("kv_measured_seconds", "Measured.")
        // Like request durations: from below the first bucket to some milliseconds.
        let durations = (0..<1_024).map { Nanoseconds(UInt64($0 * $0) * 7_919 % 8_000_000) }
        let increment = measure { _ in counter.increment() }
        let observe = measure { histogram.observe(durations[Int($0 & 1_023)]) }
        let shared = try measureShared { counter.increment() }

        for family in 0..<families {
            registry.collector("kv_group_\(family)", .gauge, "A series per group.") {
                (0..<groups).map {
                    MetricSample(labels: [MetricLabel("group", "\($0)")], value: Double($0))
                }
            }
        }
        let began = Instant.monotonic
        let page = registry.render()
        let rendered = Instant.monotonic
        let packed = Gzip.compress(page)?.count ?? page.count
        let end = Instant.monotonic
        return """
            counter           \(Quantity.decimal(increment)) ns an increment
            shared counter    \(Quantity.decimal(shared)) ns an increment, by each of 2 threads at once
            histogram         \(Quantity.decimal(observe)) ns an observation
            page              \(families * groups) series, \(page.count) bytes: \
            \((rendered - began).count / 1_000) us
            gzip              \(packed) bytes: \((end - rendered).count / 1_000) us

            """
    }

    /// Returns the average nanoseconds of one call of `body`.
    private static func measure(_ body: (UInt64) -> Void) -> Double {
        let began = Instant.monotonic
        for round in 0..<rounds { body(round) }
        return Double((Instant.monotonic - began).count) / Double(rounds)
    }

    private static func measureShared(
        _ body: @escaping @Sendable () -> Void
    ) throws(DatabaseError) -> Double {
        let time = Mutex(Nanoseconds.zero)
        let count = rounds / 2
        let work: @Sendable () -> Void = {
            let began = Instant.monotonic
            for _ in 0..<count { body() }
            let took = Instant.monotonic - began
            time.withLock { $0 = max($0, took) }
        }
        let other = try NamedThread(name: "observe") { work() }
        work()
        other.join()
        return Double(time.withLock { $0 }.count) / Double(count)
    }
}
