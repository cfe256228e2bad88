// Statistics by command and script.

import KVBase
import LeaderCommands
import TelemetryCore
import Testing

@testable import NodeRuntime

@Suite struct CommandCostsTests {
    private func call(_ name: String, microseconds: UInt64) -> CommandCosts.Call {
        .init(
            name: name, cpuTime: .microseconds(microseconds), duration: .microseconds(microseconds))
    }

    @Test func twoPeriodsAreSummed() throws {
        var costs = CommandCosts()
        for _ in 0..<97 { costs.add(call("sinter", microseconds: 50)) }
        costs.turn()
        var slow = call("sinter", microseconds: 9_000)
        for outcome in [slow.outcome, .failed, .aborted] {
            slow.outcome = outcome
            costs.add(slow)
        }
        let line = try #require(costs.costliest(5).first)
        #expect([line.calls, line.errors, line.aborts] == [100, 1, 1])
        #expect(line.cpuTime == .microseconds(97 * 50 + 27_000))
        #expect((6_400...9_000).contains(try #require(line.durations.percentile(perMille: 990))))
        costs.turn()
        #expect(costs.costliest(5).map(\.calls) == [3])
    }

    @Test func anExpensiveScriptOutlastsAFloodOfNames() {
        var costs = CommandCosts()
        costs.add(call("expensive", microseconds: 5_000))
        for number in 0..<10_000 { costs.add(call("script \(number)", microseconds: 20)) }
        #expect(costs.costliest(1).map(\.name) == ["expensive"])
        #expect(costs.costliest(.max).count <= CommandCosts.namesMax)
    }
}
