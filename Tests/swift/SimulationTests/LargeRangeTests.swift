import SimulationKit
import Testing

@Suite struct LargeRangeTests {
    /// With the real keeper, as `kvsim compare` does it for more.
    @Test func bytesGrowWithTheDifferenceAndNotWithTheRange() {
        var range = LargeRange(records: 200_000)
        let nothing = range.compare()
        #expect(nothing.repaired == 0 && nothing.requests == 3)
        range.change(20, seed: 1)
        let few = range.compare()
        #expect(few.repaired == 20)
        range.change(100, seed: 2)
        let more = range.compare()
        #expect(more.repaired == 100)
        #expect(range.compare().repaired == 0)
        // The keys of all records alone would be 2.4 MB for each owner.
        #expect(few.bytes < 20 * 10_000, "\(few.bytes)")
        #expect(more.bytes < 100 * 10_000, "\(more.bytes)")
    }
}
