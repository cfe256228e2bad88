// kvsim compare: what it costs three owners of many records to find and repair the few that differ.

import SimulationKit

struct ComparisonMeasurement {
    private let records: Int
    private let differing: Int

    init(_ words: ArraySlice<String>) {
        let values = numbers(words, defaults: [("records", 10_000_000), ("differing", 100)])
        records = values["records"]!
        differing = min(values["differing"]!, records)
    }

    func run() {
        let began = cpuSeconds()
        var range = LargeRange(records: records)
        row("sums of \(records) records", "\(tenths(cpuSeconds() - began)) s")
        row("nothing differs", Self.text(of: range.compare()))
        for count in Set([1, differing / 10, differing]).sorted() where count > 0 {
            range.change(count, seed: UInt64(count))
            let began = cpuSeconds()
            let cost = range.compare()
            guard cost.repaired == count else {
                fail("\(cost.repaired) of \(count) keys were repaired")
            }
            row("\(count) differ", Self.text(of: cost) + ", \(tenths(cpuSeconds() - began)) s")
        }
        guard range.compare().repaired == 0 else { fail("replicas still differ after repair") }
    }

    private static func text(of cost: LargeRange.Cost) -> String {
        "\(cost.requests) requests, \(cost.bytes) bytes"
    }
}
