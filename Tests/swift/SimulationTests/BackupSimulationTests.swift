import SimulationKit
import Testing

@Suite struct BackupSimulationTests {
    /// Any moment comes out as it was, over moves, splits, merges, restarts, changes of duty, folds and retention; and
    /// the runs together did all of that.
    @Test func restoresEveryMoment() throws {
        var total = BackupSimulation.Report()
        for seed in 1...30 as ClosedRange<UInt64> {
            var simulation = BackupSimulation(seed: seed)
            do {
                total += try simulation.run(events: 3_000)
            } catch {
                Issue.record("seed \(seed): \(error)")
                return
            }
        }
        #expect(total.restores > 400, "\(total)")
        #expect(total.runs > 1_500, "\(total)")
        #expect(total.overlaps > 25, "\(total)")
        #expect(total.pages > 250, "\(total)")
        #expect(total.folds > 50, "\(total)")
        #expect(total.spans > 10, "\(total)")
        #expect(total.gaps > 3, "\(total)")
        #expect(total.floorsAhead > 2, "\(total)")
        #expect(total.deletions > 50, "\(total)")
        #expect(total.losses > 100, "\(total)")
        #expect(total.detours > 10, "\(total)")
    }

    /// A simulation that cannot fail shows nothing.
    @Test(arguments: BackupCanary.allCases) func findsWhatIsBroken(canary: BackupCanary) {
        for seed in 1...400 as ClosedRange<UInt64> {
            var simulation = BackupSimulation(seed: seed, canary: canary)
            do {
                _ = try simulation.run(events: 3_000)
            } catch {
                return
            }
        }
        Issue.record("400 runs with \(canary) restored what was written")
    }
}
