// Permanent failures that a cluster must survive without an operator.

import ControllerCore
import KVBase
import SimulatedHosts

struct MinorityLoss {
    private let cluster: SimulatedCluster
    private var random: SeededRandom

    init(_ cluster: SimulatedCluster, random: SeededRandom) {
        self.cluster = cluster
        self.random = random
    }

    /// About half of the nodes get too full for new replicas.
    mutating func tightenDisks() throws {
        for node in cluster.nodes { node.isDiskTight = random.coin() }
        cluster.recorder.record("nearly full: \(cluster.nodes.filter(\.isDiskTight).map(\.name))")
        cluster.recorder.count("ending.tightDisks")
        // Nodes measure free space once a second. The rest is for the heartbeat, and for placements
        // that were decided before it.
        try cluster.run(for: .seconds(2))
        for node in cluster.nodes { node.isClosedToReplicas = node.isDiskTight }
    }

    /// An operator starts a replacement, pauses it at a random step, and never resumes it.
    mutating func leaveWorkPaused(_ operators: Operators) throws {
        guard operators.request(.replace, &random) else { return }
        try cluster.run(for: .milliseconds(5 + random.logUniform(bits: 9)))
        operators.request(.pause, &random)
        try cluster.run(for: .milliseconds(100))
        if cluster.operations.contains(where: \.isPaused) {
            cluster.recorder.count("ending.pausedWork")
        }
    }

    mutating func loseDaemons() {
        let (controller, router) = (random.pick(cluster.controllers), random.pick(cluster.routers))
        let node = random.pick(cluster.nodes)
        cluster.recorder.record("\(node.name) dies; \(controller.name) and \(router.name) freeze")
        cluster.recorder.count("ending.minorityLoss")
        controller.process.pause()
        router.process.pause()
        node.crash()
    }

    /// What cannot be repaired must be logged once, or it would push all else out of `kvctl cluster why`.
    func expectQuietDecisionLog() throws {
        // Rebalancing may still move replicas one by one. If it never ends, that fails below.
        for _ in 0..<6 {
            let steps = cluster.metadataInvariants.operationSteps.count
            try cluster.run(for: .seconds(15))
            if cluster.metadataInvariants.operationSteps.count == steps { break }
        }
        let known = cluster.recorder.recentNotes.last
        try cluster.run(for: .seconds(200))
        cluster.recorder.count("ending.idle")
        let notes = cluster.recorder.recentNotes.reversed().prefix { $0 != known }.map(
            Self.withoutFigures)
        if let note = notes.first(where: { note in notes.count { $0 == note } > 2 }) {
            try cluster.fail(.repair, "an idle cluster repeats a decision:\(note)")
        }
    }

    /// Keeps the ids of groups.
    private static func withoutFigures(_ note: String) -> String {
        let words = note.split(separator: " ")
        return zip([""] + words, words).map { previous, word in
            previous == "group" ? word : word.filter { !$0.isNumber }
        }.joined(separator: " ")
    }
}
