// kvsim moves: splits, merges and moves of shards between a few groups, one run for each seed.

import SimulationKit

struct MoveRuns {
    private static let events = 4_000

    private let first: UInt64
    private let count: UInt64

    init(_ words: ArraySlice<String>) {
        let values = numbers(words, defaults: [("seed", 1), ("seeds", 1_000)])
        first = UInt64(values["seed"]!)
        count = UInt64(values["seeds"]!)
    }

    func run() -> Int32 {
        for seed in first..<first + count {
            let modes = MigrationSimulation.Copying.allCases
            var simulation = MigrationSimulation(
                seed: seed, copying: modes[Int(seed % UInt64(modes.count))])
            do {
                _ = try simulation.run(events: Self.events)
            } catch {
                print("seed \(seed) failed \(error)")
                print("repeat with: kvsim moves --seed \(seed) --seeds 1")
                return 1
            }
        }
        print("\(count) seeds passed")
        return 0
    }
}
