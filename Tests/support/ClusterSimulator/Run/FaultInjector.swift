// Random, overlapping faults.

import KVBase
import SimulatedHosts

/// Each fault ends by itself or with `heal`. At most one node at a time lacks data that it had made
/// durable, so any loss of committed data is a bug.
final class FaultInjector {
    private let cluster: SimulatedCluster
    private let pauseMillisMax: UInt64
    private let daemons: [any SimulatedDaemon]
    /// Per daemon, without jumps.
    private let wallOffsets: [Int64]
    private var isHealed = false
    /// A new partition replaces the previous one.
    private var partitionNumber = 0
    private var stopping: [String] = []

    init(_ cluster: SimulatedCluster, pauseMillisMax: UInt64) {
        self.cluster = cluster
        self.pauseMillisMax = pauseMillisMax
        daemons = cluster.daemons
        wallOffsets = daemons.map(\.process.clock.wallOffset)
    }

    /// Returns what was affected, or nil if the fault has no target at present.
    func inject(_ kind: Disturbance, _ random: inout SeededRandom) -> String? {
        let (node, router, daemon) = (
            random.pick(cluster.nodes), random.pick(cluster.routers), random.pick(daemons)
        )
        let controller = random.pick(cluster.controllers)
        let outage = Nanoseconds.milliseconds(2 + random.below(random.coin() ? 100 : 8_000))
        let stall = Nanoseconds.milliseconds(50 + random.below(pauseMillisMax))
        let cut = Nanoseconds.milliseconds(100 + random.below(4_000))
        let draw = random.next()
        switch kind {
        case .killNode: return kill(node, for: outage)
        case .killController: return kill(controller, for: outage)
        case .killRouter: return kill(router, for: outage)
        case .killLeader:
            return random.any(of: cluster.nodes.filter(\.hasLeader)).map { kill($0, for: outage) }
        case .killAllNodes:
            return cluster.nodes.map { kill($0, for: outage) }.joined(separator: ", ")
        case .stopDaemon: return stop(daemon, for: outage)
        case .pauseNode: return pause(node, for: stall)
        case .pauseController: return pause(controller, for: stall)
        case .pauseRouter: return pause(router, for: stall)
        case .cutLinks: return partition(for: cut) { _, _ in random.chance(1, in: 4) }
        case .cutOffNode:
            return partition(for: cut) { daemons[$0] === node || daemons[$1] === node }
        case .splitNetwork: return partition(for: cut) { (draw >> $0) & 1 != (draw >> $1) & 1 }
        case .resetConnections:
            cluster.world.network.resetConnections(of: daemon.process)
            return daemon.name
        case .slowDisk:
            random.coin() ? node.slowDisk(for: stall) : node.stallDisk(for: stall)
            return Self.describe(node.name, stall)
        case .slowControllerDisk:
            controller.slowDisk(for: stall)
            return Self.describe(controller.name, stall)
        case .fullDisk:
            node.isDiskFull = true
            unlessHealed(after: outage) { node.isDiskFull = false }
            return Self.describe(node.name, outage)
        case .putBack, .damage:
            guard let replica = cluster.replicaInvariants.dispensableReplica(draw),
                let host = cluster.node(replica.node), !host.process.isPaused
            else { return nil }
            if kind == .putBack {
                return host.rollBackEngine(replica.group) ? kill(host, for: outage) : nil
            }
            if host.disks.count > 1, random.coin() {
                host.failDisk(of: replica.group, byCorruption: random.coin())
                unlessHealed(after: stall) { [self] in _ = kill(host, for: outage) }
                return "the disk of group \(replica.group) on \(host.name)"
            }
            host.damage(replica.group)
            return "group \(replica.group) on \(host.name)"
        case .split, .move, .merge, .replace, .transfer, .cancel, .drain, .pause:
            preconditionFailure("\(kind) is a request, not a fault")
        case .revertNode, .revertController, .lostWrite, .flippedBit, .clockStep, .pauseMachine,
            .cloneNode:
            preconditionFailure("only the faulty machine has \(kind)")
        }
    }

    /// Until `heal`, wall clocks jump by up to nine minutes either way, at times in quick succession.
    func startClockJumps(_ random: SeededRandom) {
        var random = random
        let index = random.pick(Array(daemons.indices))
        let millis = Int64(random.logUniform(bits: 19)) * random.pick([1, -1])
        unlessHealed(after: .milliseconds(1 + random.logUniform(bits: 11))) { [self, random] in
            daemons[index].process.clock.wallOffset = wallOffsets[index] + millis * 1_000_000
            cluster.recorder.count("clock.jump")
            cluster.recorder.trace(
                "the wall clock of \(daemons[index].name) is off by \(millis) ms")
            startClockJumps(random)
        }
    }

    func heal() throws {
        isHealed = true
        cluster.healNetwork()
        for (daemon, offset) in zip(daemons, wallOffsets) {
            daemon.process.resume()
            daemon.process.clock.wallOffset = offset
        }
        for device in cluster.devices {
            device.isFull = false
            device.slow(for: .zero)
            device.stall(for: .zero)
        }
        for node in cluster.nodes where node.hasFailedDisk { node.crash() }
        try cluster.wait("\(stopping) to stop") { stopping.isEmpty }
        for daemon in daemons { daemon.start() }
    }

    private func unlessHealed(after delay: Nanoseconds, _ body: @escaping () -> Void) {
        cluster.world.schedule(after: delay) { [self] in if !isHealed { body() } }
    }

    private func kill(_ daemon: any SimulatedDaemon, for duration: Nanoseconds) -> String {
        daemon.crash()
        unlessHealed(after: duration, daemon.start)
        return Self.describe(daemon.name, duration)
    }

    private func stop(_ daemon: any SimulatedDaemon, for duration: Nanoseconds) -> String? {
        guard daemon.process.isRunning, !stopping.contains(daemon.name) else { return nil }
        stopping.append(daemon.name)
        daemon.process.onExit { [self] _ in
            stopping.removeAll { $0 == daemon.name }
            unlessHealed(after: duration, daemon.start)
        }
        daemon.stop()
        return Self.describe(daemon.name, duration)
    }

    private func pause(_ daemon: any SimulatedDaemon, for duration: Nanoseconds) -> String {
        daemon.process.pause()
        unlessHealed(after: duration, daemon.process.resume)
        return Self.describe(daemon.name, duration)
    }

    /// `isBlocked` gets the indices of a sender and a receiver. Clients and operators reach everyone.
    private func partition(for duration: Nanoseconds, _ isBlocked: (Int, Int) -> Bool) -> String {
        cluster.healNetwork()
        var count = 0
        for from in daemons.indices {
            let targets = daemons.indices.filter { $0 != from && isBlocked(from, $0) }.map {
                daemons[$0]
            }
            for target in targets { cluster.block(from: daemons[from], to: target) }
            count += targets.count
            cluster.recorder.trace("\(daemons[from].name) cannot reach \(targets.map(\.name))")
        }
        partitionNumber += 1
        unlessHealed(after: duration) { [self, number = partitionNumber] in
            if number == partitionNumber { cluster.healNetwork() }
        }
        return Self.describe("\(count) links", duration)
    }

    private static func describe(_ target: String, _ duration: Nanoseconds) -> String {
        "\(target) for \(duration.count / 1_000_000) ms"
    }
}

extension SimulatedNode {
    var hasLeader: Bool { replicas.contains(where: \.isLeader) }
}
