// One trouble alone, for a cluster that has come to rest, and what operators may expect of it: see `Trial`.

import ControllerCore
import KVBase
import ReplicationCore
import ShardCore

extension WholeCluster {
    /// Twice as long as repair waits for a silent node.
    private static let silence = Nanoseconds.seconds(20)
    /// `repair.lost.max`, as the manual has it.
    private static let lostPercentMax = 35

    /// False when there is nothing to do it with.
    func undergo(_ trial: Trial) -> Bool {
        guard let core = acting?.core else { return false }
        let hosts = nodes.filter { !$0.replicas.elements.isEmpty }
        let leaders = hosts.filter { $0.replicas.elements.contains(where: \.isLeader) }
        let many = Array(hosts.prefix(nodes.count * Self.lostPercentMax / 100 + 1))
        switch trial {
        case .plannedWork:
            expectAnswers { keepWorking(Disturbance.allCases.filter(\.isWork), for: .seconds(6)) }
        case .frozenLeader:
            guard core.level >= .second, let node = disturbanceRandom.any(of: leaders) else {
                return false
            }
            expectAnswers {
                // A new replica can tell of lost writes only once it has applied one of their router.
                pass(.seconds(4))
                freeze([node], for: .seconds(6))
            }
        case .hiddenNode:
            let followers = hosts.filter { host in !leaders.contains { $0 === host } }
            guard let node = followers.first else { return false }
            for controller in controllers {
                blocked[node.process.place][controller.process.place] = true
                blocked[controller.process.place][node.process.place] = true
            }
            expectReplicasStay(on: [node]) { keepWorking([.transfer], for: Self.silence) }
            healLinks()
        case .manyLost: expectReplicasStay(on: many) { freeze(many, for: Self.silence) }
        case .manySlow:
            let length = core.settings.illAfter + .seconds(10)
            for node in many { node.isDiskSlowUntil = time + length.count }
            expectReplicasStay(on: many) { pass(length) }
        case .lossBesideCopy: return loseNodeBesideCopy()
        case .olderDisk: return putDiskBack()
        }
        return true
    }

    func keepWorking(_ kinds: [Disturbance], for length: Nanoseconds, pauseMillisMax: UInt64 = 400)
    {
        let end = time + length.count
        while time < end, report.failure == nil, let kind = disturbanceRandom.any(of: kinds) {
            if work(kind, &disturbanceRandom) { tell(kind.rawValue) }
            pass(.milliseconds(20 + disturbanceRandom.below(pauseMillisMax)))
        }
    }

    private func freeze(_ victims: [ClusterNode], for length: Nanoseconds) {
        for node in victims { node.process.pause() }
        pass(length)
        for node in victims { node.process.resume() }
    }

    /// Longer than a router tries, so that what is stuck fails within it.
    private func expectAnswers(_ trouble: () -> Void) {
        // Those are errors of the disturbances before.
        if wiresBreakUntil > time { pass(Nanoseconds(wiresBreakUntil - time) + .milliseconds(200)) }
        areErrorsWrong = true
        trouble()
        areErrorsWrong = false
    }

    private func expectReplicasStay(on victims: [ClusterNode], _ trouble: () -> Void) {
        // Until the trouble shows, replicas may be spread over zones as ever.
        let shows = acting.map { wallClock(of: $0.process) / 1_000_000 + 1_000 } ?? 0
        let begun = repairs(during: trouble).filter {
            $0.startedAt > shows || !$0.reason.contains("are in zone")
        }
        for record in begun where victims.contains(where: { $0.id == record.old.node }) {
            fail(.repair, "operation \(record.id) replaces a good replica: \(record.reason)")
        }
    }

    private func repairs(during trouble: () -> Void) -> [OperationRecord] {
        let known = operations.map(\.id)
        trouble()
        return operations.filter { !known.contains($0.id) && $0.origin == "repair" }
    }

    private func putDiskBack() -> Bool {
        let leaders = nodes.flatMap(\.replicas.elements).filter(\.isLeader)
        guard let leader = disturbanceRandom.any(of: leaders) else { return false }
        let head = leader.node
        let followers = leader.core.membership.voters.compactMap { node($0.node) }.filter {
            $0 !== head
        }
        guard followers.count == 2 else { return false }
        let (victim, laggard) = (followers[0], followers[1].process)
        let putBack = victim.copyDisk()
        pass(.milliseconds(1 + disturbanceRandom.below(1_000)))
        blocked[head.process.place][laggard.place] = true
        pass(.milliseconds(500))
        // A controller cannot remember what it has not heard yet.
        for router in routers { router.process.pause() }
        // A disk that is still slow may commit something later.
        for _ in 0..<20 {
            let commits = head.replicas.elements.map(\.core.commit)
            pass(.milliseconds(400))
            if commits == head.replicas.elements.map(\.core.commit) { break }
        }
        for node in [victim, head] { node.crash() }
        for router in routers { router.process.resume() }
        putBack()
        healLinks()
        pass(.milliseconds(1 + disturbanceRandom.below(3_000)))
        victim.start()
        pass(.seconds(4))
        head.start()
        return true
    }

    private func loseNodeBesideCopy() -> Bool {
        guard work(.drain, &disturbanceRandom) else { return false }
        var copy: OperationRecord?
        for _ in 0..<1_000 where copy == nil {
            pass(.milliseconds(1))
            copy = operations.first { $0.step == .creating && $0.parent != .none }
        }
        guard let copy, let places = acting?.core?.groups[copy.group]?.record.placements,
            let victim = places.first(where: { $0 != copy.old }).flatMap({ node($0.node) })
        else { return false }
        starved = copy.new.replica
        pass(.seconds(1))
        victim.crash()
        if !repairs(during: { pass(Self.silence) }).contains(where: { $0.group == copy.group }) {
            fail(.repair, "group \(copy.group) is not repaired beside operation \(copy.id)")
        }
        starved = .none
        victim.start()
        return true
    }
}
