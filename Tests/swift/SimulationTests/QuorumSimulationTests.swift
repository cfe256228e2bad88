// Tables without a leader on a bounded number of seeds; `kvsim quorum` runs as many as one likes.

import SimulationKit
import Testing

@Suite struct QuorumSimulationTests {
    @Test func holdsUnderFaults() {
        var total = QuorumSimulation.Report()
        for seed in 31...60 as ClosedRange<UInt64> {
            do {
                total.add(try QuorumSimulation(seed: seed).run(seconds: 6))
            } catch {
                Issue.record("kvsim quorum --seed \(seed): \(error)")
                return
            }
        }
        // Every kind of trouble came up somewhere.
        #expect(total.reads > 2_000, "\(total)")
        #expect(total.writes > 2_000, "\(total)")
        #expect(total.crashes > 100, "\(total)")
        #expect(total.pauses > 50, "\(total)")
        #expect(total.lostDisks > 3, "\(total)")
        #expect(total.replacements > 10, "\(total)")
        #expect(total.floors > 100, "\(total)")
        // New owners get most of what they lack in pages.
        #expect(total.repaired > 30, "\(total)")
        #expect(total.hints > 50, "\(total)")
        #expect(total.purged > 100, "\(total)")
        #expect(total.siblings > 50, "\(total)")
    }

    @Test func equalSeedsGiveEqualRuns() throws {
        for seed in 1...3 as ClosedRange<UInt64> {
            let first = try QuorumSimulation(seed: seed).run(seconds: 3)
            #expect(try QuorumSimulation(seed: seed).run(seconds: 3) == first, "seed \(seed)")
        }
    }

    /// These show in one of a hundred runs, or of several hundred; the search begins shortly before it.
    private static let rarelySeen: [QuorumCanary: UInt64] = [
        .unprovenFloor: 320, .anyEpoch: 1_190, .oneSource: 310, .sealedForMissing: 450,
    ]

    /// A simulation that cannot fail shows nothing; nor does one that fails without the fault.
    @Test(arguments: QuorumCanary.allCases) func findsWhatIsBroken(canary: QuorumCanary) throws {
        let first = Self.rarelySeen[canary] ?? 1
        for seed in first..<first + 100 {
            do {
                _ = try QuorumSimulation(seed: seed, canary: canary).run(seconds: 6)
            } catch {
                _ = try QuorumSimulation(seed: seed, canary: canary, isPlanted: false)
                    .run(seconds: 6)
                return
            }
        }
        Issue.record("100 runs with \(canary) broke no invariant")
    }
}
