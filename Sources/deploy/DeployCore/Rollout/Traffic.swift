// Request counts and latencies from the routers' metrics.

import KVBase

/// Counters of one router, or their increase over an interval.
public struct Traffic: Equatable, Sendable {
    /// The number of latency buckets. Their upper bounds double from 0.1 ms, and the last has none.
    public static let bucketCount = 18
    /// The request results that count as errors. `invalid` and `condition` do not, because the client causes them.
    private static let errorResults: Set<Substring> = [
        "unknown", "unavailable", "overloaded", "failed",
    ]

    public var requests: UInt64 = 0
    public var errors: UInt64 = 0
    /// The cumulative latency histogram of gets, puts and deletes. Other requests are left out, because their duration
    /// depends on their size.
    public var buckets = [UInt64](repeating: 0, count: bucketCount)

    public init() {}

    /// Parses a router's `/metrics`.
    public init(metrics: String) {
        var nextBucket: [Substring: Int] = [:]
        for line in metrics.split(separator: "\n") where line.hasPrefix("kvrouter_request") {
            // The name, each label and its value, then the sample.
            let words = line.split { "{}=\", ".contains($0) }
            // The limit keeps sums and products from overflowing.
            guard let count = words.last.flatMap({ UInt64($0) }), count < 1 << 48 else { continue }
            func label(_ name: Substring) -> Substring {
                words.drop { $0 != name }.dropFirst().first ?? ""
            }
            let operation = label("op")
            if words[0] == "kvrouter_requests_total" {
                requests += count
                if Self.errorResults.contains(label("result")) { errors += count }
            } else if words[0] == "kvrouter_request_duration_seconds_bucket",
                ["get", "put", "delete"].contains(operation)
            {
                let index = nextBucket[operation, default: 0]
                nextBucket[operation] = index + 1
                if index < Self.bucketCount { buckets[index] += count }
            }
        }
    }

    public static func bound(ofBucket index: Int) -> Nanoseconds { .microseconds(100 << index) }

    /// The number of requests in the latency histogram, which are the gets, puts and deletes.
    var timed: UInt64 { buckets[Self.bucketCount - 1] }

    var p99Bucket: Int { buckets.firstIndex { $0 >= timed - timed / 100 } ?? 0 }

    var errorsPerMillion: UInt64 { min(errors, 1 << 40) * 1_000_000 / max(requests, 1) }

    func slower(thanBucket index: Int) -> UInt64 { timed - min(timed, buckets[index]) }

    /// Adds the increase of the counters from `earlier` to `later`. If any counter has decreased, the router has
    /// restarted, and all of `later` is added.
    mutating func add(_ later: Traffic, since earlier: Traffic = Traffic()) {
        let isReset =
            later.requests < earlier.requests || later.errors < earlier.errors
            || zip(later.buckets, earlier.buckets).contains { $0 < $1 }
        let base = isReset ? Traffic() : earlier
        requests += later.requests - base.requests
        errors += later.errors - base.errors
        for index in buckets.indices {
            buckets[index] += later.buckets[index] - base.buckets[index]
        }
    }
}
