import KVBase
import SimulationKit
import Testing

@Suite struct MigrationSimulationTests {
    /// The invariants hold after every event of every run, and the runs together did everything.
    @Test func holdsUnderFaults() throws {
        var total = MigrationSimulation.Report()
        for seed in 1...60 as ClosedRange<UInt64> {
            var simulation = MigrationSimulation(seed: seed)
            do {
                let report = try simulation.run(events: 4_000)
                total.splits += report.splits
                total.moves += report.moves
                total.reversals += report.reversals
                total.givenUp += report.givenUp
                total.crashes += report.crashes
                total.dualReads += report.dualReads
                total.importsFirst += report.importsFirst
                total.transactions += report.transactions
                total.expiries += report.expiries
                total.refusedCommands += report.refusedCommands
                total.merges += report.merges
                total.refusedMerges += report.refusedMerges
                total.formerInTheWay += report.formerInTheWay
                total.verifications += report.verifications
                total.comparisons += report.comparisons
                total.holds += report.holds
            } catch {
                Issue.record("seed \(seed): \(error)")
                return
            }
        }
        #expect(total.splits > 60, "\(total)")
        #expect(total.moves > 300, "\(total)")
        #expect(total.reversals > 80, "\(total)")
        #expect(total.givenUp > 20, "\(total)")
        #expect(total.crashes > 500, "\(total)")
        #expect(total.dualReads > 400, "\(total)")
        #expect(total.importsFirst > 300, "\(total)")
        #expect(total.transactions > 300, "\(total)")
        #expect(total.expiries > 50, "\(total)")
        #expect(total.refusedCommands > 1_000, "\(total)")
        #expect(total.merges > 30, "\(total)")
        #expect(total.refusedMerges > 10, "\(total)")
        #expect(total.formerInTheWay > 10, "\(total)")
        #expect(total.verifications > 300, "\(total)")
        #expect(total.comparisons > 300, "\(total)")
        #expect(total.holds > 100, "\(total)")
    }

    @Test func holdsWithSlices() {
        var reports: [MigrationSimulation.Report] = []
        for seed in 1...40 as ClosedRange<UInt64> {
            var simulation = MigrationSimulation(
                seed: seed, copying: seed % 3 == 2 ? .mixed : .slices)
            #expect(throws: Never.self, "seed \(seed)") {
                reports.append(try simulation.run(events: 4_000))
            }
        }
        let counts: [KeyPath<MigrationSimulation.Report, Int>] = [
            \.moves, \.reversals, \.comparisons, \.slices, \.loggedRemainders, \.peerPulls,
            \.catchUpPulls, \.filteredPulls,
        ]
        let totals = counts.map { count in reports.reduce(0) { $0 + $1[keyPath: count] } }
        #expect(totals.allSatisfy { $0 > 20 }, "\(totals)")
    }

    /// A simulation that cannot fail shows nothing.
    @Test(arguments: MigrationCanary.allCases.filter { $0.copying == .logged })
    func findsWhatIsBroken(canary: MigrationCanary) { expectViolation(with: canary) }

    @Test(arguments: MigrationCanary.allCases.filter { $0.copying != .logged })
    func findsBrokenSlices(canary: MigrationCanary) { expectViolation(with: canary) }

    private func expectViolation(with canary: MigrationCanary) {
        for seed in 1...400 as ClosedRange<UInt64> {
            var simulation = MigrationSimulation(
                seed: seed, canary: canary, copying: canary.copying)
            do {
                _ = try simulation.run(events: 4_000)
            } catch {
                return
            }
        }
        Issue.record("400 runs with \(canary) broke no invariant")
    }
}
