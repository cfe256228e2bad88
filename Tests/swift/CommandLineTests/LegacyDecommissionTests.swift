// The steps of a decommission, against a cluster in memory.

import AdminAPI
import OperatorClient
import Testing

private struct Refusal: DecommissionFailure {
    var message: String
    var isRefusal = true
}

extension Refusal {
    init(failed message: String) { self.init(message: message, isRefusal: false) }
}

private final class FakeCluster: DecommissionClient {
    typealias Failure = Refusal

    var replicas = ["a": 2, "b": 1]
    /// Each wait ends them.
    var operations: [OperationView] = []
    var refusesCheck = false
    var refusedDrains: Set<String> = []
    var drainsSucceed = true
    private(set) var calls: [String] = []

    func nodes() -> [LeavingNode] {
        [
            LeavingNode(name: "a", weight: 20, state: "up"),
            LeavingNode(name: "b", weight: 10, state: "spare"),
            LeavingNode(name: "c", weight: 10, state: "up"),
        ]
    }

    func setWeight(of name: String, to weight: Int) { calls.append("weight \(name) \(weight)") }
    func setSpare(_ name: String, to isSpare: Bool) { calls.append("spare \(name) \(isSpare)") }

    func check(_ names: [String]) throws(Refusal) {
        if refusesCheck { throw Refusal(message: "no target") }
    }

    func inspect(_ name: String) -> (operations: [OperationView], replicas: Int) {
        (operations, replicas[name] ?? 0)
    }

    func startDrain(_ name: String) -> Result<OperationView?, Refusal> {
        calls.append("drain \(name)")
        guard operations.isEmpty, !refusedDrains.contains(name) else {
            return .failure(Refusal(message: "busy"))
        }
        if drainsSucceed { replicas[name] = 0 }
        return .success(nil)
    }

    func follow(drainOf name: String, _ step: () throws(Refusal) -> DrainWait?) throws(Refusal) {
        while let wait = try step() {
            switch wait.cause {
            case .drain(let operation):
                calls.append("follow \(operation.id)")
                replicas[name] = 0
            case .operation(let operation): calls.append("wait \(operation.id)")
            case .retry: break
            }
            operations = []
        }
    }

    func log(_ message: String) {}
    func warn(_ message: String) {}
}

@Suite struct LegacyDecommissionTests {
    private let cluster = FakeCluster()
    private let exclusion = ["weight a 0", "weight b 0", "spare b false"]
    private let restoration = ["weight a 20", "spare b true", "weight b 10"]

    private func run() -> (failure: Refusal?, isRolledBack: Bool) {
        var decommission = LegacyDecommission(cluster)
        do {
            try decommission.run(["a", "b"])
            return (nil, decommission.isRolledBack)
        } catch {
            return (error, decommission.isRolledBack)
        }
    }

    private func operation(_ kind: String, from: String? = nil, to: String? = nil) -> OperationView
    {
        OperationView(
            id: 7, kind: kind, step: "copying", finished: false, origin: "operator", reason: "",
            outcome: "", note: "", from: from, to: to, paused: false, cancelled: false, percent: 0,
            startedAt: 0, changedAt: 0)
    }

    @Test func allNodesAreExcludedBeforeTheFirstDrain() {
        #expect(run().failure == nil)
        #expect(cluster.calls == exclusion + ["drain a", "drain b"])
    }

    @Test func aRefusedCheckRestoresThePlacement() {
        cluster.refusesCheck = true
        #expect(run().isRolledBack)
        #expect(cluster.calls == exclusion + restoration)
    }

    @Test func aDrainIsTriedFifteenTimesBeforeThePlacementIsRestored() {
        cluster.refusedDrains = ["a"]
        #expect(run().failure?.message == "busy")
        let drains = [String](repeating: "drain a", count: 15)
        #expect(cluster.calls == exclusion + drains + restoration)
    }

    @Test func nothingIsRestoredOnceADrainHasStarted() {
        cluster.refusedDrains = ["b"]
        let (failure, isRolledBack) = run()
        #expect(failure?.isRefusal == true && !isRolledBack)
        #expect(cluster.calls.last == "drain b")
    }

    @Test func drainsThatKeepFailingEndTheRun() {
        cluster.drainsSucceed = false
        #expect(run().failure?.isRefusal == false)
        #expect(!cluster.calls.contains("drain b"))
    }

    @Test func aRunningDrainIsFollowed() {
        cluster.operations = [operation("drain", from: "a")]
        #expect(run().failure == nil)
        #expect(cluster.calls == exclusion + ["follow 7", "drain b"])
    }

    @Test func aBlockingOperationIsAwaited() {
        cluster.operations = [operation("move")]
        #expect(run().failure == nil)
        #expect(cluster.calls == exclusion + ["drain a", "wait 7", "drain a", "drain b"])
    }

    @Test func anEmptyNodeWaitsForAnIncomingReplica() {
        cluster.replicas["a"] = 0
        cluster.operations = [operation("replaceReplica", to: "a")]
        #expect(run().failure == nil)
        #expect(cluster.calls == exclusion + ["wait 7", "drain b"])
    }
}
