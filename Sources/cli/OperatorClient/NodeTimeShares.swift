// Turns the timed and counted work on daemons' `/debug/who` pages into shares of the nodes' CPU time.

import KVBase
import ShardCore

struct NodeTimeShares {
    /// The CPU time that one unit of request weight costs, in nanoseconds.
    private let price: Double
    /// The work of all pages, in nanoseconds per second.
    private var total = 0.0

    /// Sums the work on `pages`, the `/debug/who` pages of all routers or of all nodes, at `price` per unit of weight.
    init(of pages: [JSONValue], price: RequestPrice) {
        self.price = Double(price.permille) / 1_000
        total = pages.reduce(0) { sum, page in
            page.tableLines.reduce(sum) { $0 + time(of: $1) / page.spanSeconds }
        }
    }

    /// Returns the CPU time per unit of request weight that the nodes measured, or the nominal price if none did.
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

    /// The node CPU time of one line of a `/debug/who` page, in nanoseconds. Earlier releases report only an estimate.
    private func time(of line: JSONValue) -> Double {
        guard let weight = line["node_weight"].number else { return line["effort"].number ?? 0 }
        return (line["node_timed_ns"].number ?? 0) + weight * price
    }
}

extension JSONValue {
    /// The period that a `/debug/who` page covers.
    var spanSeconds: Double { Swift.max((self["span_ms"].number ?? 0) / 1_000, 0.001) }
    /// The entries of a `/debug/who` page for named tables, and the one for all others. They cover all its requests.
    var tableLines: [JSONValue] { self["tables"].elements + [self["other_tables"]] }
}
