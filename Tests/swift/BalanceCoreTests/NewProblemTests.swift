// Earlier rounds neither delay relief from a new overload nor take the blame for it.

import BalanceCore
import KVBase
import Testing

@Suite struct NewProblemTests {
    private let cluster = ModelCluster(nodes: 6)

    private func spot(_ number: Int) -> [Traffic] {
        let start = number * 377_777 % 900_000
        return [Traffic(keys: start..<start + 50_000, rate: 18_000)]
    }

    private var verdicts: [DecisionCheck.Verdict] { cluster.checks.map(\.check.verdict) }

    @Test(arguments: [30, 45, 60]) func aHotSpotThatMovesIsRelievedEachTime(period: Int) {
        cluster.traffic = { spot($0 / period) }
        for _ in 0..<6 {
            cluster.run(period * (cluster.second / period + 1) - cluster.second - 1)
            #expect(cluster.imbalance < 3, "at \(cluster.second) s")
            cluster.run(1)
        }
        #expect(!verdicts.contains(.missed))
        #expect(cluster.checks.allSatisfy { $0.check.measured! >= 1_000 })
    }

    @Test func loadThatMovesWithinTheTouchedGroupsIsInconclusive() {
        cluster.traffic = { spot($0 < 24 ? 0 : 1) }
        cluster.run(150)
        #expect(verdicts == [.inconclusive, .met])
        #expect(cluster.imbalance < 1.1)
    }

    @Test func aLoadThatOutrunsOneRoundAndThenStaysIsRelievedInTime() {
        cluster.traffic = { spot($0 < 15 ? 0 : 1) }
        cluster.run(15 + 30)
        let later = cluster.steps.filter { $0.step.check.id != cluster.steps[0].step.check.id }
        #expect((15 + 20...15 + 30).contains(later.first?.at ?? 0), "\(cluster.steps.map(\.at))")
    }

    /// The waiting clients of a saturated node send more once it is relieved. Any other node's load has moved on.
    @Test(arguments: [(limit: 190, isSaturated: true), (limit: 300, isSaturated: false)])
    func growthAfterReliefIsFutileUnlessTheNodeWasSaturated(limit: Int, isSaturated: Bool) throws {
        cluster.measureCPU(limit: limit)
        let waiting = Traffic(keys: 0..<150_000, rate: 18_000)
        cluster.traffic = { [Traffic(rate: 18_000)] + ($0 < 15 ? [] : [waiting]) }
        cluster.run(40)
        #expect(try #require(cluster.steps.first).at < 14)
        #expect(
            cluster.futileRounds == (isSaturated ? 0 : 1),
            "\(cluster.checks) \(cluster.steps.map(\.at))")
    }

    @Test func fewRequestsDoNotDelayAPlainVerdict() throws {
        cluster.unattributedCost = { _ in 0 }
        cluster.run(400, Traffic(rate: 60, writing: 0, readCost: 5_000))
        #expect(verdicts == [.met])
        let at = try #require(cluster.checks.first).at
        #expect(
            at - (try #require(cluster.steps.last { $0.at <= at }).at) <= 45,
            "\(cluster.checks) \(cluster.steps.map(\.at))")
    }

    @Test func addedNodesEndTheOpenRound() {
        for node in 3..<6 { cluster.snapshot.nodes[node].mayLead = false }
        cluster.run(20, Traffic(rate: 18_000))
        for node in 3..<6 { cluster.snapshot.nodes[node].mayLead = true }
        cluster.run(12)
        #expect(cluster.loadedGroups > 3)
        cluster.run(120)
        #expect(verdicts == [.inconclusive, .met] && cluster.imbalance < 1.1)
    }

    @Test func aFlappingNodeChangesTheCapacityOnce() {
        cluster.run(20, Traffic(rate: 100))
        var histories: [ChangeHistory] = []
        for turn in 0..<6 {
            cluster.snapshot.nodes[5].mayLead = turn % 2 == 1
            cluster.run(3)
            histories.append(cluster.balancer.changes)
        }
        #expect(histories[0] != ChangeHistory() && histories.allSatisfy { $0 == histories[0] })
    }

    /// The first node uses CPU time that no move takes from it.
    private func missOnce(_ cluster: ModelCluster, _ traffic: Traffic) throws {
        cluster.unattributedCost = { $0 == 0 ? 200_000 : 0 }
        cluster.traffic = { _ in [traffic] }
        while cluster.checks.isEmpty, cluster.second < 200 { cluster.run(1) }
        try #require(cluster.checks.map(\.check.verdict) == [.missed])
    }

    @Test func theVerdictRestsOnTheCPUTimeOfAllNodes() throws {
        try missOnce(cluster, Traffic(rate: 18_000))
        #expect(cluster.imbalance < 1.1)
        #expect((3_200...3_700).contains(try #require(cluster.checks[0].check.measured)))
    }

    @Test func aNewLoadEndsTheBackoff() throws {
        try missOnce(cluster, Traffic(rate: 18_000))
        cluster.traffic = { _ in spot(1) }
        cluster.run(30)
        #expect(cluster.imbalance < 3)
    }

    @Test func newCapacityEndsTheBackoff() throws {
        for node in 3..<6 { cluster.snapshot.nodes[node].mayLead = false }
        try missOnce(cluster, Traffic(rate: 18_000))
        for node in 3..<6 { cluster.snapshot.nodes[node].mayLead = true }
        cluster.run(12)
        #expect(cluster.loadedGroups > 3)
    }

    @Test func aMissPausesBalancingWhileNothingChanges() throws {
        cluster.loses = { _ in true }
        try missOnce(cluster, Traffic(rate: 18_000))
        let steps = cluster.steps.count
        cluster.loses = { _ in false }
        cluster.run(55)
        #expect(cluster.steps.count == steps)
        guard case .backoff = cluster.obstacle else {
            Issue.record("\(cluster.balancer.overloads)")
            return
        }
        cluster.run(30)
        #expect(cluster.steps.count > steps)
    }

    @Test func anOpenRoundHidesNoOverload() {
        cluster.hangs = { _ in true }
        cluster.run(20, Traffic(rate: 18_000))
        #expect(cluster.obstacle == .inProgress)
    }

    @Test func theBestPossibleLayoutIsNoMiss() {
        // The first forecast knows nothing of the hot key.
        cluster.hidesHotKeysUntil = 12
        cluster.run(
            200, Traffic(rate: 7_200, writing: 0),
            Traffic(keys: 432_100..<432_101, rate: 10_800, writing: 0))
        #expect(cluster.checks.first?.check.expected ?? .max < 3_000)
        #expect(!verdicts.isEmpty && verdicts.allSatisfy { $0 == .met })
        #expect(cluster.checks.allSatisfy { $0.check.measured! >= 3_500 })
    }
}
