// The steps that empty a node before it becomes a spare.

import AdminAPI
import DeployCore
import Testing

@testable import Deployment

struct NodeDrainTests {
    private var drain = NodeDrain("a")
    private var starts = 0

    private func operation(_ kind: String, from: String? = nil, to: String? = nil) -> OperationView
    {
        OperationView(
            id: 7, kind: kind, step: "copying", finished: false, origin: "operator", reason: "",
            outcome: "", note: "", from: from, to: to, paused: false, cancelled: false, percent: 0,
            startedAt: 0, changedAt: 0)
    }

    private mutating func advance(
        _ operations: [OperationView] = [], replicas: Int = 2, isRefused: Bool = false
    )
        -> Result<String?, DeployError>
    {
        var hasStarted = false
        defer { starts += hasStarted ? 1 : 0 }
        do throws(DeployError) {
            let wait = try drain.advance(operations, replicas: replicas) {
                hasStarted = true
                return isRefused ? DeployError(.refused, "busy") : nil
            }
            return .success(wait)
        } catch {
            return .failure(error)
        }
    }

    @Test mutating func aRunningDrainIsFollowedToItsEnd() {
        let waits = [advance(), advance([operation("drain", from: "a")]), advance(replicas: 0)]
        #expect(
            waits == [
                .success("draining a"), .success("a: 2 replicas left, operation 7 at 0 %"),
                .success(nil),
            ])
        #expect(starts == 1)
    }

    @Test mutating func anEmptyNodeWaitsForAnIncomingReplica() {
        let wait = advance([operation("replaceReplica", to: "a")], replicas: 0)
        #expect(wait == .success("a: 0 replicas left, operation 7 at 0 %") && starts == 0)
    }

    @Test mutating func aBlockingOperationIsAwaitedWithoutLimit() {
        for _ in 0...NodeDrain.attemptsMax {
            let wait = advance([operation("move")], isRefused: true)
            #expect(wait == .success("busy"))
        }
    }

    @Test(arguments: [false, true]) mutating func drainsThatKeepFailingEndTheRun(isRefused: Bool) {
        var last = advance(isRefused: isRefused)
        for _ in 0..<NodeDrain.attemptsMax where (try? last.get()) != nil {
            last = advance(isRefused: isRefused)
        }
        #expect(
            #expect(throws: DeployError.self) { try last.get() }?.kind
                == (isRefused ? .refused : .failed))
        #expect(starts == NodeDrain.attemptsMax)
    }
}
