// Faults of a machine that is wrong rather than dead.

import ClientModel
import ControllerCore
import KVBase
import ShardCore
import SimulatedHosts

/// The one faulty machine of a run, with a node, a router and a controller. It has one such fault at a time.
final class FaultyMachine {
    /// Covers the exchange of log marks and the next write of the witness files.
    private static let witnessTime = Nanoseconds.seconds(4)
    private static let faultIntervalMillis: UInt64 = 1_000

    let records: SilentDamage
    private let cluster: SimulatedCluster
    private let workload: Workload
    private let node: SimulatedNode
    private let controller: SimulatedController
    private let daemons: [any SimulatedDaemon]
    private let restoreNode: () -> Void
    private let restoreController: () -> Void
    private var random: SeededRandom
    /// Ends the present fault. Nil while there is none.
    private var undo: (() -> Void)?

    /// Copies the machine's disks, and waits until every other daemon has stored that they have advanced since. A
    /// revert to a younger copy may go unnoticed. The cluster must be healthy.
    init(_ cluster: SimulatedCluster, _ workload: Workload, seed: UInt64) throws {
        var random = SeededRandom(seed: SeededRandom.mix(seed &+ 0xFA))
        let records = try SilentDamage(cluster)
        let node = random.pick(records.hosts)
        let controller = random.pick(cluster.controllers)
        (self.cluster, self.workload, self.records) = (cluster, workload, records)
        (self.node, self.controller) = (node, controller)
        daemons = [node, controller, random.pick(cluster.routers)]
        self.random = random
        (restoreNode, restoreController) = (node.copyDisk(), controller.copyDisk())
        for file in node.disks.map(\.logFile) + [controller.logFile] { file.writeEmptyBatch() }
        cluster.recorder.record("the faulty machine runs \(daemons.map(\.name))")
        try cluster.run(for: Self.witnessTime)
    }

    /// Returns the fault that is due after `milliseconds` more, if any, with the generator for its details.
    func draw(after milliseconds: UInt64) -> (kind: Disturbance, details: SeededRandom)? {
        guard random.chance(milliseconds, in: Self.faultIntervalMillis) else { return nil }
        return (random.pick(Disturbance.machineFaults), random.fork())
    }

    /// Returns what was affected, or nil if the fault is impossible at present.
    func inject(_ kind: Disturbance, _ random: inout SeededRandom) -> String? {
        guard undo == nil else { return nil }
        let duration = Nanoseconds.milliseconds(1 + random.below(random.coin() ? 300 : 4_000))
        let detail: String
        switch kind {
        case .lostWrite, .flippedBit: return records.inject(kind, on: node, &random)
        case .revertNode: detail = revert(node, with: restoreNode)
        case .revertController:
            guard cluster.controllers.count >= 3 else { return nil }
            detail = revert(controller, with: restoreController)
        case .clockStep: detail = stepClocks(&random)
        case .pauseMachine: detail = pause(for: duration)
        case .cloneNode:
            guard node.process.isRunning else { return nil }
            detail = startClone()
        default: preconditionFailure("\(kind) is no fault of a machine")
        }
        cluster.world.schedule(after: duration) { [self] in heal() }
        return "\(detail) for \(duration.count / 1_000_000) ms"
    }

    func heal() { undo.take()?() }

    private func revert(_ daemon: any SimulatedDaemon, with restore: () -> Void) -> String {
        daemon.crash()
        restore()
        undo = { daemon.start() }
        return daemon.name
    }

    /// By up to 50 days, in either direction.
    private func stepClocks(_ random: inout SeededRandom) -> String {
        let millis = Int64(1 + random.logUniform(bits: 32)) * random.pick([1, -1])
        undo = clockCorrection()
        for daemon in daemons { daemon.process.clock.wallOffset += millis * 1_000_000 }
        return "by \(millis) ms"
    }

    /// The network returns a moment after the machine, whose daemons meanwhile hear only each other and the clients.
    private func pause(for duration: Nanoseconds) -> String {
        let correctClocks = clockCorrection()
        cluster.separate(daemons, from: cluster.daemons)
        for daemon in daemons { daemon.process.pauseWithClocks() }
        workload.allowForStoppedClocks(duration)
        undo = { [cluster, daemons] in
            for daemon in daemons { daemon.process.resume() }
            correctClocks()
            cluster.world.schedule(after: .milliseconds(100)) { cluster.healNetwork() }
        }
        return "\(daemons.map(\.name))"
    }

    /// Returns what sets the wall clocks back to their present offsets.
    private func clockCorrection() -> () -> Void {
        let clocks = daemons.map { ($0.process.clock, $0.process.clock.wallOffset) }
        return { for (clock, offset) in clocks { clock.wallOffset = offset } }
    }

    /// If other faults silence the original, the clone is admitted in its place. That would be a revert to a copy that
    /// is too young to be noticed, so the clone can store nothing, and ends then.
    private func startClone() -> String {
        let clone = cluster.startClone(of: node)
        clone.stallDisk(for: .seconds(3_600))
        crashOnAdmission(clone)
        undo = { clone.crash() }
        return node.name
    }

    private func crashOnAdmission(_ clone: SimulatedNode) {
        guard clone.process.isRunning else { return }
        let address = cluster.core?.nodes[node.id]?.record.rpcAddress ?? ""
        guard !address.hasPrefix(clone.process.host + ":") else { return clone.crash() }
        cluster.world.schedule(after: .milliseconds(1)) { [self] in crashOnAdmission(clone) }
    }
}
