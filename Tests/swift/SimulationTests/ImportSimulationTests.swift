import SimulationKit
import Testing

struct ImportSimulationTests {
    @Test(arguments: ImportSimulation.Source.allCases)
    func everyLoggedAdvanceHasItsRecords(source: ImportSimulation.Source) {
        var reports: [ImportSimulation.Report] = []
        for seed: UInt64 in 1...40 {
            #expect(throws: Never.self, "seed \(seed)") {
                reports.append(try ImportSimulation(seed: seed, source: source).run())
            }
        }
        let counts: [KeyPath<ImportSimulation.Report, Int>] = [
            \.crashes, \.delayedAppends, \.peerPulls, \.uncommittedPulls,
        ]
        let totals = counts.map { count in reports.reduce(0) { $0 + $1[keyPath: count] } }
        #expect(totals.allSatisfy { $0 > 5 }, "\(totals)")
    }

    @Test(arguments: ImportSimulation.Source.allCases, ImportSimulation.Canary.allCases)
    func catches(source: ImportSimulation.Source, canary: ImportSimulation.Canary) {
        let violation = #expect(throws: Violation.self) {
            for seed: UInt64 in 1...40 {
                _ = try ImportSimulation(seed: seed, source: source, canary: canary).run()
            }
        }
        #expect(violation?.description.hasPrefix("appended without its records") == true)
    }
}
