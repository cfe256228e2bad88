// kvsim quorum: quorum tables under faults, one run per seed, until one breaks an invariant.

import SimulationKit

let quorumCanaries = QuorumCanary.allCases.map(\.rawValue).joined(separator: ", ")

struct QuorumRuns {
    private let seeds: ClosedRange<UInt64>
    private let seconds: UInt64
    private let canary: QuorumCanary?

    init(_ words: ArraySlice<String>) {
        var words = Array(words)
        canary = words.firstIndex(of: "--canary").map { index in
            guard index + 1 < words.count, let canary = QuorumCanary(rawValue: words[index + 1])
            else { refuse("--canary is one of \(quorumCanaries)") }
            words.removeSubrange(index...index + 1)
            return canary
        }
        let count = words.contains("--seed") && !words.contains("--seeds") ? 1 : 100
        let values = numbers(words[...], defaults: [("seeds", count), ("seed", 1), ("seconds", 6)])
        let first = UInt64(values["seed"]!)
        seeds = first...first + UInt64(values["seeds"]!) - 1
        seconds = UInt64(values["seconds"]!)
    }

    /// The exit status.
    func run() -> Int32 {
        var total = QuorumSimulation.Report()
        for seed in seeds {
            do {
                total.add(try QuorumSimulation(seed: seed, canary: canary).run(seconds: seconds))
            } catch {
                let option = canary.map { " --canary \($0.rawValue)" } ?? ""
                print("seed \(seed) failed: \(error)")
                print("repeat with: kvsim quorum --seed \(seed) --seconds \(seconds)\(option)")
                return 1
            }
        }
        print("\(seeds.count) seeds passed: \(total)")
        return 0
    }
}
