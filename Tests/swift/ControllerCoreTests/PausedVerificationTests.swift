// A pause during the verification of a split.

import FleetCore
import KVBase
import ShardCore
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite struct PausedVerificationTests {
    @Test func aPauseCancelsTheDigestsAndResumeRestartsThem() throws {
        let simulation = ShardOperationTests.cluster(seed: 3, ShardOperationTests.options())
        try #require(simulation.controller?.formatVersion == FormatVersion.highest)
        simulation.digestTime = .seconds(3)
        let split = SplitRequest(table: "t", at: Bytes("f".utf8), to: .group(GroupID(2)))
        simulation.operate(1, .split(split))
        simulation.run(for: .seconds(1))
        try #require(ShardOperationTests.steps(simulation) == [.verifying])

        simulation.operate(2, .pause(OperationID(1)))
        simulation.run(for: .seconds(4))
        #expect(simulation.nodes.flatMap(\.replicas).allSatisfy { $0.digests.isEmpty })

        simulation.digestTime = .zero
        simulation.operate(3, .resume(OperationID(1)))
        simulation.run(for: .seconds(2))
        #expect(ShardOperationTests.steps(simulation) == [.done])
        #expect(simulation.violations == [])
    }
}
