// Turns the timed and counted work on daemons' `/debug/who` pages into shares of the nodes' CPU time.

import KVBase
import ShardCore

struct NodeTimeShares {
    /// The measured CPU time per unit of request weight, in nanoseconds. Weight is the estimated cost of untimed
    /// requests.
    private let price: Double
    /// The node CPU time that all summed `/debug/who` pages report, in nanoseconds per second.
    private var total = 0.0

    /// Sums the node CPU time on `pages`, the `/debug/who` pages of all routers or of all nodes. `price` converts the
    /// estimated cost (weight) of untimed requests to CPU time.
    init(of pages: [JSONValue], price: RequestPrice) {
        self.price = Double(price.permille) / 1_000
        total = pages.reduce(0) { sum, page in
            page.tableLines.reduce(sum) { $0 + time(of: $1) / page.spanSeconds }
        }
    }

    /// Returns the ratio of the measured CPU time of untimed requests to their estimated cost (weight), from the nodes'
    /// `/debug/who` pages. Returns the nominal price if the pages report neither.
    static func price(of nodes: [JSONValue]) -> RequestPrice {
        var (cpuTime, weight) = (0.0, 0.0)
        for page in nodes {
            cpuTime += (page["untimed_ns"].number ?? 0) / page.spanSeconds
            for line in page.tableLines {
                weight += (line["node_weight"].number ?? 0) / page.spanSeconds
            }
        }
        func amount(_ value: Double) -> UInt64 { UInt64(min(max(value, 0), 1e18)) }
        return RequestPrice(cpuTime: amount(cpuTime), weight: amount(weight), over: .seconds(1))
    }

    func percent(of line: JSONValue, on page: JSONValue) -> Double {
        percent(ofTime: time(of: line), on: page)
    }

    func percent(ofTime nanoseconds: Double, on page: JSONValue) -> Double {
        total > 0 ? 100 * nanoseconds / page.spanSeconds / total : 0
    }

    /// The node CPU time of one line of a `/debug/who` page, in nanoseconds. Without a weight, it is the estimate.
    private func time(of line: JSONValue) -> Double {
        guard let weight = line["node_weight"].number else { return line["effort"].number ?? 0 }
        return (line["node_timed_ns"].number ?? 0) + weight * price
    }
}

extension JSONValue {
    /// The period that a `/debug/who` page covers.
    var spanSeconds: Double { Swift.max((self["span_ms"].number ?? 0) / 1_000, 0.001) }
    /// The per-table entries of a `/debug/who` page, followed by the entry that sums all unlisted tables. Together they
    /// cover all requests that the page counts.
    var tableLines: [JSONValue] { self["tables"].elements + [self["other_tables"]] }
}
