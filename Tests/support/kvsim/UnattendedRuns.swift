// kvsim unattended: how the controller copes with weeks of growth and failures, against its targets.

import Glibc
import Scoreboard

struct UnattendedRuns {
    private let sizes: [Int]
    private let days: Int
    private let seeds: [UInt64]
    private let isTraced: Bool

    init(_ arguments: ArraySlice<String>) {
        isTraced = arguments.contains("--trace")
        let values = numbers(
            arguments.filter { $0 != "--trace" }[...],
            defaults: [("nodes", 0), ("days", 30), ("seed", 1), ("seeds", 1)])
        func value(_ name: String, in range: ClosedRange<Int>) -> Int {
            guard range.contains(values[name]!) else {
                refuse("--\(name) takes a number from \(range.lowerBound) to \(range.upperBound)")
            }
            return values[name]!
        }
        sizes = values["nodes"] == 0 ? [6, 100] : [value("nodes", in: UnattendedRun.sizes)]
        days = value("days", in: UnattendedRun.lengths)
        seeds = (0..<UInt64(value("seeds", in: 1...10_000))).map { UInt64(values["seed"]!) + $0 }
    }

    /// The exit status.
    func run() -> Int32 {
        var missed: [UnattendedReport] = []
        for nodes in sizes {
            for seed in seeds {
                let report = UnattendedRun.run(
                    nodes: nodes, days: days, seed: seed, trace: isTraced ? { print($0) } : nil)
                print(report, terminator: "\n\n")
                fflush(nil)
                if !report.meetsTargets { missed.append(report) }
            }
        }
        let runs = sizes.count * seeds.count
        print("\(runs - missed.count) of \(runs) runs met their targets")
        guard let first = missed.first else { return 0 }
        print("repeat the first miss with: \(first.command)")
        return 1
    }
}
