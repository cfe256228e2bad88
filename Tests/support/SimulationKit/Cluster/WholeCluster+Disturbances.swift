// Faults, as the seed draws them. Whatever they are and however many: nothing wrong may happen. What may be lost is
// bounded, so that every loss of data is a fault of the cores: at most one replica at a time lacks what it had.

import KVBase
import NodeCore
import ReplicationCore
import ShardCore

extension WholeCluster {
    func scheduleDisturbance() {
        later(.milliseconds(20 + disturbanceRandom.below(700))) { [self] in
            guard isDisturbed else { return }
            let kinds = Disturbance.allCases
            let place = Int(disturbanceRandom.below(UInt64(kinds.count)))
            // Drawn whether it happens or not, so that the others stay as they are without it.
            var own = disturbanceRandom.fork()
            if options.kinds.contains(kinds[place]), disturbancesDone < options.disturbancesMax {
                disturbancesDone += 1
                if disturb(kinds[place], &own) {
                    report.disturbances[place] += 1
                    tell("\(kinds[place].rawValue)")
                }
            }
            scheduleDisturbance()
        }
    }

    /// Now this wall clock and now that one is set, wrong by up to nine minutes either way; at times in quick succession.
    func setClocks(_ random: SeededRandom) {
        var random = random
        let process = processes[Int(random.below(UInt64(processes.count)))]
        let millis = Int64(random.below(1 << random.below(20)))
        let step = (random.chance(1, in: 2) ? millis : -millis) * 1_000_000
        end(after: 1 + random.below(1 << random.below(12))) { [self, random] in
            process.wallStep = step
            report.clocksSet += 1
            setClocks(random)
        }
    }

    private func disturb(_ kind: Disturbance, _ random: inout SeededRandom) -> Bool {
        guard !kind.isWork else { return work(kind, &random) }
        let node = nodes[Int(random.below(UInt64(nodes.count)))]
        let controller = controllers[Int(random.below(UInt64(controllers.count)))]
        let router = routers[Int(random.below(UInt64(routers.count)))]
        let length = 2 + random.below(random.chance(1, in: 2) ? 100 : 8_000)
        let rest = 50 + random.below(options.pauseMillisMax)
        let draw = random.next()
        switch kind {
        case .killNode: kill(node, for: length)
        case .killLeader:
            let leaders = nodes.filter { $0.replicas.elements.contains(where: \.isLeader) }
            guard !leaders.isEmpty else { return false }
            kill(leaders[Int(draw % UInt64(leaders.count))], for: length)
        case .killAllNodes: for node in nodes { kill(node, for: length) }
        case .pauseNode: pause(node.process, for: rest)
        case .pauseController: pause(controller.process, for: rest)
        case .pauseRouter: pause(router.process, for: rest)
        case .killController:
            controller.crash()
            end(after: length) { if !controller.process.isUp { controller.start() } }
        case .killRouter:
            router.crash()
            end(after: length) { if !router.process.isUp { router.start() } }
        case .cutLinks: cut { SeededRandom.mix(draw ^ UInt64($0 * 64 + $1)) % 4 == 0 }
        case .cutOffNode: cut { $0 == node.process.place || $1 == node.process.place }
        case .splitNetwork: cut { draw >> UInt64($0) & 1 != draw >> UInt64($1) & 1 }
        case .slowDisk: node.isDiskSlowUntil = time + rest * 1_000_000
        case .fullDisk:
            node.isDiskFull = true
            end(after: length) { node.isDiskFull = false }
        case .putBack:
            guard let replica = dispensable(draw) else { return false }
            let home = replica.node
            kill(home, for: length)
            guard let stored = home.putBack(replica.group) else { return false }
            damaged = stored
        case .damage:
            guard let replica = dispensable(draw) else { return false }
            replica.stored.isDamaged = true
            replica.stop(because: "a record is damaged")
            damaged = replica.stored
        case .split, .move, .merge, .replace, .transfer, .cancel, .drain, .pause: return false
        }
        return true
    }

    /// Unless everything has healed before.
    private func end(after milliseconds: UInt64, _ body: @escaping () -> Void) {
        later(.milliseconds(milliseconds)) { [self] in if isDisturbed { body() } }
    }

    private func kill(_ node: ClusterNode, for milliseconds: UInt64) {
        node.crash()
        end(after: milliseconds) { if !node.process.isUp { node.start() } }
    }

    private func pause(_ process: SimulatedProcess, for milliseconds: UInt64) {
        process.pause()
        end(after: milliseconds) { if process.isPaused { process.resume() } }
    }

    /// A voter whose group can do without what it has; nil while another one lacks something.
    private func dispensable(_ draw: UInt64) -> HostedReplica? {
        if let damaged, let group = truths[damaged.group]?.newest.state.membership {
            let replica = homes[damaged.id]?.replicas[damaged.group]
            let isWhole = !damaged.isDamaged && replica?.core.owesEntries == false
            guard !group.contains(damaged.id) || isWhole else { return nil }
        }
        let voters = nodes.filter(\.process.isRunning).flatMap { node in
            node.replicas.elements.filter { replica in
                let group = truths[replica.group]?.newest.state.membership
                return !replica.isFailed && group?.isJoint == false
                    && group?.voters.count ?? 0 >= 3 && group?.isVoter(replica.id) == true
            }
        }
        return voters.isEmpty ? nil : voters[Int(draw % UInt64(voters.count))]
    }
}
