// Predictions and their results in the decision log.

import BalanceCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore

@Suite struct DecisionCheckTests {
    private let check = DecisionCheck(
        id: 7, before: 2_996, expected: 1_100, measured: 1_079, verdict: .met)

    @Test func aCheckIsStoredAsFields() throws {
        var decision = Decision(
            number: 1, at: 2, nodes: [], group: .none, operation: .none, text: "balanced")
        for check in [nil, check, DecisionCheck(id: 8, before: 1, expected: 2)] {
            decision.check = check
            var writer = ByteWriter()
            decision.encode(into: &writer)
            let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try Decision(from: &reader)
            }
            #expect(read == decision)
        }
    }

    @Test func aCheckIsLoggedBesideItsTextAndCounted() throws {
        let bench = try ControllerBench()
        var effects = ControllerEffects()
        bench.controller.withParts(into: &effects) { $1.decide("balanced", check: check, in: $0) }
        bench.step(.tick)
        let stored = try #require(bench.controller.storedDecisions.last)
        #expect(stored.check == check && stored.text == "balanced")
        #expect(Golden.mismatch(stored.fullText, "check in text") == nil)
        #expect([.met, .missed].map(bench.controller.checkCount) == [1, 0])
    }
}
