// The call behind the console's graphs.

import SecurityCore

extension API {
    public struct MetricSeries: APIRequest {
        public typealias Response = SeriesView
        public static let endpoint = Endpoint(
            "metrics.series", .viewer, .reads,
            "Show the last hour of requests, errors, latency and resource use")
        /// The name of a node or router. Default: the whole cluster.
        public var node: String?
        /// Whether `node` names a `node` or a `router`, for a name that both kinds of daemon have. The default is
        /// `node`.
        public var kind: String?
        /// The start of the period, in Unix milliseconds. `until` is exclusive.
        public var since: UInt64?
        public var until: UInt64?
        /// If true, the response also includes time series of individual daemons in `SeriesView.daemons`. It cannot be
        /// combined with `node`.
        public var byDaemon: Bool?

        public init(node: String? = nil) {
            self.node = node
        }
    }
}

public struct SeriesView: Codable, Sendable {
    public struct Line: Codable, Sendable {
        public var name: String
        /// `node` or `router`.
        public var kind: String
        public var values: [Double?]

        public init(name: String, kind: String, values: [Double?]) {
            self.name = name
            self.kind = kind
            self.values = values
        }
    }

    /// The start of the first time step of every series, in Unix milliseconds.
    public var start: UInt64
    public var stepMillis: Int
    public var now: UInt64
    /// The time series by metric name. All have one value per time step, which is null where it is unknown.
    public var series: [String: [Double?]]
    /// For each metric name, the time series of the eight daemons with the highest peaks.
    public var daemons: [String: [Line]]?

    public init(start: UInt64, stepMillis: Int, now: UInt64, series: [String: [Double?]]) {
        self.start = start
        self.stepMillis = stepMillis
        self.now = now
        self.series = series
    }
}
