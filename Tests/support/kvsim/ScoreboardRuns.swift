// kvsim scoreboard: how well the controller balances each workload, against its targets.

import Glibc
import Scoreboard

struct ScoreboardRuns {
    /// Each seed of `mix` is a different workload, so it gets more seeds by default.
    private static let mixes = 5

    private var runs: [(scenario: Scenario, nodes: Int, seed: UInt64)] = []
    private let isTraced: Bool

    init(_ arguments: ArraySlice<String>) {
        isTraced = arguments.contains("--trace")
        var words = arguments.filter { $0 != "--trace" }
        func takeList(_ flag: String) -> [String]? {
            guard let index = words.firstIndex(of: flag) else { return nil }
            guard index + 1 < words.count else { refuse("\(flag) needs a value") }
            defer { words.removeSubrange(index...index + 1) }
            return words[index + 1].split(separator: ",", omittingEmptySubsequences: false).map(
                String.init)
        }
        let scenarios = takeList("--only")?.map { name in
            guard let scenario = Scenario(rawValue: name) else {
                let names = Scenario.allCases.map(\.rawValue).joined(separator: ", ")
                refuse("no workload named '\(name)'; there are \(names)")
            }
            return scenario
        }
        let allowed = Scenario.uniform.sizes
        let sizes = takeList("--nodes")?.map { word in
            guard let nodes = Int(word), allowed.contains(nodes) else {
                refuse("--nodes takes numbers from \(allowed.lowerBound) to \(allowed.upperBound)")
            }
            return nodes
        }
        let values = numbers(words[...], defaults: [("seed", 1), ("seeds", 1)])
        guard values["seeds"]! <= 10_000 else { refuse("--seeds takes a number up to 10000") }
        for nodes in sizes ?? [3, 6, 100] {
            for scenario in scenarios ?? Scenario.allCases where scenario.sizes.contains(nodes) {
                let count = scenario == .mix && words.isEmpty ? Self.mixes : values["seeds"]!
                runs += (0..<UInt64(count)).map { (scenario, nodes, UInt64(values["seed"]!) + $0) }
            }
        }
        if runs.isEmpty { refuse("these workloads need more nodes") }
    }

    /// The exit status.
    func run() -> Int32 {
        print(Score.heading)
        var missed: [Score] = []
        for (scenario, nodes, seed) in runs {
            let score = scenario.run(
                nodes: nodes, seed: seed, trace: isTraced ? { print($0) } : nil)
            print(score)
            fflush(nil)
            if !score.misses.isEmpty { missed.append(score) }
        }
        print("\(runs.count - missed.count) of \(runs.count) runs met their targets")
        guard let first = missed.first else { return 0 }
        print("repeat the first miss with: \(first.command)")
        return 1
    }
}
