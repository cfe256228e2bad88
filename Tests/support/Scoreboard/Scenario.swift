// The rows of the scoreboard. docs/internals/scoreboard.md describes them.

import KVBase

public enum Scenario: String, CaseIterable, Sendable {
    case uniform, zipf, plain
    case plainSplit = "plain-split"
    case hotKey = "hot-key"
    case ascending, hash
    case tables8 = "8-tables"
    case tables60 = "60-tables"
    case colocated, scans
    case largeValues = "large-values"
    case noisyTenant = "noisy-tenant"
    case scripts
    case costlyKeys = "costly-keys"
    case bursts
    case growRange = "grow-range"
    case growHash = "grow-hash"
    case growEarly = "grow-early"
    case turning, ample
    case writeHeavy = "write-heavy"
    case saturated, weights, mix, jumping
    case syntheticTrace = "synthetic-trace"
    case loadEnds = "load-ends"
    case slowFollower = "slow-follower"
    case slowLeader = "slow-leader"
    case allSlow = "all-slow"
    case flapping, deaths

    /// The cluster sizes on which it can run.
    public var sizes: ClosedRange<Int> {
        switch self {
        case .growRange, .growHash: 6...400
        case .growEarly, .turning, .ample: 6...6
        default: 3...400
        }
    }

    /// The same arguments give the same score. `trace` receives the controller's decisions and the true loads.
    public func run(nodes: Int, seed: UInt64, trace: ((String) -> Void)? = nil) -> Score {
        run(nodes: nodes, seed: seed, trace: trace, settings: [])
    }

    func run(
        nodes: Int, seed: UInt64, trace: ((String) -> Void)? = nil,
        settings: [(name: String, value: String)], timesScripts: Bool = true
    ) -> Score {
        precondition(sizes.contains(nodes))
        var score = Score(scenario: self, nodes: nodes, seed: seed)
        var workload = Workload(self, nodes: nodes, seed: seed)
        workload.settings += settings
        do throws(DatabaseError) {
            let bed = try Testbed(workload, seed: seed, trace: trace)
            bed.traffic.timesScripts = timesScripts
            let events = EventRun(bed: bed)
            switch self {
            case .ample: try events.expectNoCopies(&score)
            case .loadEnds: try events.endLoad(&score)
            case .slowFollower: try events.stallFollower(&score)
            case .slowLeader: try events.stallLeader(&score)
            case .allSlow: try events.stallAll(&score)
            case .flapping: try events.crashRepeatedly(&score)
            case .deaths: try events.killInTurn(&score)
            default:
                if self == .colocated { events.loadColocatedLeaders() }
                if self == .turning { try events.turnToTheSecondTable() }
                if workload.addedNodes > 0 {
                    if self == .growEarly {
                        try bed.advance(seconds: 20)
                    } else {
                        try events.settle()
                    }
                    try bed.addNodes(workload.addedNodes)
                }
                var run = BalanceRun(bed)
                let isSteady = self != .jumping && self != .syntheticTrace
                score.judge(
                    try isSteady ? run.untilSettled() : run.forFixedTime(), isSteady: isSteady)
                if self == .saturated { events.comparePutRate(&score) }
            }
        } catch {
            score.require(false, "the simulation stopped: \(error.message)")
        }
        return score
    }
}
