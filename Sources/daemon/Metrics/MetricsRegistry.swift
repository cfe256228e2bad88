import Synchronization

/// One label of a metric series. Its values must be few and known: never a key, a range or a
/// client's address.
public struct MetricLabel: Hashable, Sendable {
    public let name: String
    public let value: String
    public init(_ name: String, _ value: String) {
        self.name = name
        self.value = value
    }
}

/// The labels and current value of one series, as returned at each scrape by a closure passed to
/// `MetricsRegistry.collector`.
public struct MetricSample: Sendable {
    public let labels: [MetricLabel]
    public let value: Double
    public init(labels: [MetricLabel] = [], value: Double) {
        self.labels = labels
        self.value = value
    }
}

/// A daemon's Prometheus metrics, by family name. Registering is for startup and takes a lock;
/// updating an instrument never does. Registering the same name and labels again gives the same
/// instrument; the same name with another type or help stops the program.
public final class MetricsRegistry: Sendable {
    public enum FamilyType: String, Sendable {
        case counter
        case gauge
        case histogram
    }

    enum Source {
        case counter(Counter)
        case gauge(Gauge)
        case histogram(DurationHistogram)
        /// A value that the closure computes at each scrape. The series is left out whenever the closure returns nil.
        case number(@Sendable () -> Double?)
    }

    struct Series {
        let labels: [MetricLabel]
        let source: Source
        /// If set, the series is left out while this switch is off.
        let condition: MetricsSwitch?
    }

    struct Family {
        let name: String
        let type: FamilyType
        let help: String
        var series: [Series] = []
        /// Computes the family's series at each scrape, if their labels are not known in advance. Nil for a family with
        /// fixed `series`.
        var collect: (@Sendable () -> [MetricSample])?
    }

    private let families = Mutex<[Family]>([])
    /// How long the last scrape took to render. The next two properties hold its size and the number of series that it
    /// left out.
    let renderNanoseconds = Atomic<UInt64>(0)
    let renderedBytes = Atomic<UInt64>(0)
    let seriesLeftOut = Atomic<UInt64>(0)

    public init() {}

    /// A copy of the list of metric families. It shares their counters, gauges and histograms, which keep being
    /// updated.
    var currentFamilies: [Family] { families.withLock { $0 } }

    // MARK: Registering

    /// Registers a counter, whose `name` must end with `_total`.
    public func counter(_ name: String, _ help: String, _ labels: MetricLabel...) -> Counter {
        precondition(name.hasSuffix("_total"), "\(name): counter names must end with _total")
        let made = register(name, .counter, help, labels) { .counter(Counter()) }
        guard case .counter(let counter) = made else { taken(name) }
        return counter
    }

    /// Registers a gauge. With `shownBy`, the series is left out while that switch is off.
    public func gauge(
        _ name: String, _ help: String, _ labels: MetricLabel..., shownBy: MetricsSwitch? = nil
    ) -> Gauge {
        let made = register(name, .gauge, help, labels, shownBy) { .gauge(Gauge()) }
        guard case .gauge(let gauge) = made else { taken(name) }
        return gauge
    }

    /// A gauge that is computed at the scrape, on the scraping thread. The series is left out
    /// whenever `value` returns nil.
    public func gauge(
        _ name: String, _ help: String, _ labels: MetricLabel...,
        value: @escaping @Sendable () -> Double?
    ) {
        _ = register(name, .gauge, help, labels) { .number(value) }
    }

    /// Registers a counter that is kept elsewhere, and read through `value` at each scrape.
    public func counter(
        _ name: String, _ help: String, _ labels: MetricLabel...,
        value: @escaping @Sendable () -> Double?
    ) {
        precondition(name.hasSuffix("_total"), "\(name): counter names must end with _total")
        _ = register(name, .counter, help, labels) { .number(value) }
    }

    /// Registers a histogram, whose `name` must end with `_seconds`.
    public func histogram(
        _ name: String, _ help: String, _ labels: MetricLabel...,
        scale: DurationHistogram.Scale = .requests
    ) -> DurationHistogram {
        precondition(name.hasSuffix("_seconds"), "\(name): duration metrics must be in seconds")
        let made = register(name, .histogram, help, labels) {
            .histogram(DurationHistogram(scale))
        }
        guard case .histogram(let histogram) = made else { taken(name) }
        return histogram
    }

    /// Registers a Prometheus info metric: a gauge that is always 1, and whose labels carry the information. `name`
    /// must end with `_info`.
    public func info(_ name: String, _ help: String, _ labels: MetricLabel...) {
        precondition(
            name.hasSuffix("_info"), "\(name): names of constant metrics must end with _info")
        let made = register(name, .gauge, help, labels) { .gauge(Gauge()) }
        guard case .gauge(let gauge) = made else { taken(name) }
        gauge.set(1)
    }

    /// Registers a family whose series come and go. `collect` is called at each scrape, on the
    /// scraping thread, and returns each combination of labels at most once.
    public func collector(
        _ name: String, _ type: FamilyType, _ help: String,
        _ collect: @escaping @Sendable () -> [MetricSample]
    ) {
        precondition(
            type != .histogram, "\(name): a histogram cannot be registered with a collector")
        families.withLock { families in
            let index = Self.family(&families, name, type, help)
            precondition(
                families[index].series.isEmpty && families[index].collect == nil,
                "internal error: \(name) is registered twice")
            families[index].collect = collect
        }
    }

    private func register(
        _ name: String, _ type: FamilyType, _ help: String, _ labels: [MetricLabel],
        _ condition: MetricsSwitch? = nil, _ make: () -> Source
    ) -> Source {
        families.withLock { families in
            let index = Self.family(&families, name, type, help)
            precondition(families[index].collect == nil, "metric \(name) already has a collector")
            if let series = families[index].series.first(where: { $0.labels == labels }) {
                if case .number = series.source { taken(name) }
                return series.source
            }
            let source = make()
            families[index].series.append(
                Series(labels: labels, source: source, condition: condition))
            return source
        }
    }

    private static func family(
        _ families: inout [Family], _ name: String, _ type: FamilyType, _ help: String
    ) -> Int {
        precondition(isValidName(name), "\(name) is not a valid metric name")
        if let index = families.firstIndex(where: { $0.name == name }) {
            precondition(
                families[index].type == type && families[index].help == help,
                "metric \(name) is already registered with a different definition")
            return index
        }
        families.append(Family(name: name, type: type, help: help))
        return families.count - 1
    }

    private static func isValidName(_ name: String) -> Bool {
        guard let first = name.utf8.first, !(0x30...0x39).contains(first) else { return false }
        return name.utf8.allSatisfy { byte in
            (0x61...0x7A).contains(byte) || (0x30...0x39).contains(byte) || byte == 0x5F
        }
    }

    private func taken(_ name: String) -> Never {
        preconditionFailure(
            "metric \(name) is already registered with these labels and a different type")
    }
}
