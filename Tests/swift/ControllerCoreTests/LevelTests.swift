// How a level comes into force: the steps by themselves, and a cluster in which somebody fails at each moment.

import FleetCore
import KVBase
import NodeCore
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

@Suite(.simulation) struct LevelTests {
    private static let day = Nanoseconds.seconds(86_400)

    private static let previousRelease = FormatVersionRange(
        lowest: FormatVersion.lowest.rawValue, highest: FormatVersion.lowest.rawValue)

    private func node(
        _ name: String, highest: FormatVersion = .highest, lowest: FormatVersion = .lowest,
        isUp: Bool = true,
        marked: UInt64 = 0, replicas: Int = 1, isIrreplaceable: Bool = false
    ) -> FormatUpgrade.Daemon {
        FormatUpgrade.Daemon(
            kind: .node, name: name, version: "0.6.0",
            formatVersions: FormatVersionRange(lowest: lowest.rawValue, highest: highest.rawValue),
            isUp: isUp,
            marked: marked,
            replicas: replicas, isIrreplaceable: isIrreplaceable)
    }

    /// One look at `hours` o'clock.
    private func look(
        _ formatUpgrade: FormatUpgrade, _ daemons: [FormatUpgrade.Daemon], at hours: UInt64,
        isHeld: Bool = false,
        revision: UInt64 = 7
    ) -> FormatUpgrade {
        formatUpgrade.next(
            daemons, after: Self.day, isHeld: isHeld, clock: 1_000 + hours * 3_600_000,
            revision: Revision(revision), term: Term(1))
    }

    @Test func allMustKnowTheNextLevelForADayWithoutABreak() {
        var formatUpgrade = FormatUpgrade()
        formatUpgrade = look(formatUpgrade, [node("a"), node("b", highest: .lowest)], at: 0)
        #expect(formatUpgrade.phase(isHeld: false) == .mixed)
        formatUpgrade = look(formatUpgrade, [node("a"), node("b")], at: 1)
        #expect(formatUpgrade.phase(isHeld: false) == .waiting)
        // Somebody went back.
        formatUpgrade = look(formatUpgrade, [node("a"), node("b", highest: .lowest)], at: 20)
        #expect(formatUpgrade.phase(isHeld: false) == .mixed)
        formatUpgrade = look(formatUpgrade, [node("a"), node("b")], at: 21)
        #expect(look(formatUpgrade, [node("a"), node("b")], at: 44).closing == nil)
        // One that is down is waited for, and the time goes on.
        #expect(look(formatUpgrade, [node("a"), node("b", isUp: false)], at: 45).closing == nil)
        formatUpgrade = look(formatUpgrade, [node("a"), node("b")], at: 46)
        #expect(formatUpgrade.closing?.number == 7)
        #expect(formatUpgrade.admitted == .highest && formatUpgrade.formatVersion == .lowest)
        #expect(
            look(formatUpgrade, [node("a", marked: 7), node("b", marked: 6)], at: 46)
                == formatUpgrade)
        #expect(
            look(formatUpgrade, [node("a", marked: 7), node("b", isUp: false)], at: 46)
                == formatUpgrade)
        formatUpgrade = look(formatUpgrade, [node("a", marked: 7), node("b", marked: 7)], at: 46)
        #expect(
            formatUpgrade == FormatUpgrade(formatVersion: .highest)
                && formatUpgrade.phase(isHeld: false) == .done)
        // They know no higher one.
        #expect(look(formatUpgrade, [node("a"), node("b")], at: 99) == formatUpgrade)
    }

    @Test func holdTurnsRoundAndTheNextAttemptIsAnotherOne() throws {
        var formatUpgrade = try FormatUpgrade().finish(
            [node("a")], without: [], isHeld: false, revision: Revision(5))
        formatUpgrade = look(formatUpgrade, [node("a", marked: 5)], at: 0, isHeld: true)
        #expect(formatUpgrade == FormatUpgrade() && formatUpgrade.phase(isHeld: true) == .held)
        #expect(throws: DatabaseError.self) {
            try formatUpgrade.finish([node("a")], without: [], isHeld: true, revision: Revision(8))
        }
        formatUpgrade = try formatUpgrade.finish(
            [node("a")], without: [], isHeld: false, revision: Revision(8))
        // It has not heard yet that the first attempt is over.
        #expect(look(formatUpgrade, [node("a", marked: 5)], at: 0) == formatUpgrade)
    }

    @Test func finishNamesWhoIsInTheWay() throws {
        func refusal(_ daemons: [FormatUpgrade.Daemon], without: [String] = []) -> String? {
            do throws(DatabaseError) {
                _ = try FormatUpgrade().finish(
                    daemons, without: without, isHeld: false, revision: Revision(1))
                return nil
            } catch {
                return error.message
            }
        }
        let old = refusal([node("a"), node("b", highest: .lowest)])
        #expect(Golden.mismatch(old, "old node") == nil)
        let down = [node("a"), node("b", isUp: false)]
        #expect(refusal(down)?.contains("kvctl replace b") == true)
        #expect(refusal(down, without: ["b"])?.contains("holds 1 replica") == true)
        #expect(Golden.mismatch(refusal(down, without: ["c"]), "unknown daemon") == nil)
        let empty = [node("a"), node("b", isUp: false, replicas: 0)]
        #expect(refusal(empty)?.contains("kvctl node remove b") == true)
        #expect(refusal(empty, without: ["b"]) == nil)
        #expect(refusal(empty, without: ["a"])?.contains("holds 1 replica") == true)
        let lost = [node("a"), node("b", isUp: false, isIrreplaceable: true)]
        #expect(refusal(lost)?.contains("kvctl upgrade finalize --without b") == true)
        #expect(refusal(lost, without: ["b"]) == nil)
        let router = FormatUpgrade.Daemon(
            kind: .router, name: "r", version: "", formatVersions: Self.previousRelease,
            isUp: false, marked: nil)
        #expect(Golden.mismatch(refusal([node("a"), router]), "old router is down") == nil)
        #expect(refusal([node("a"), router], without: ["r"]) == nil)
        var other = router
        other.isUp = true
        #expect(
            Golden.mismatch(
                refusal([node("a"), router, other], without: ["r"]), "excluded router runs") == nil)
    }

    /// Only the next level brings the way to go on without them.
    @Test func nodesWhoseGroupsLostTheirMajorityCannotBeReplaced() throws {
        let bench = try ControllerBench.threeNodes(formatVersion: .lowest)
        #expect(!bench.controller.daemons.contains { $0.isIrreplaceable })
        for node: UInt64 in 2...3 { bench.step(.connectionClosed(ConnectionID(node))) }
        let end = bench.now + .seconds(6)
        while bench.now < end {
            bench.beat(1, node: 1, [ControllerBench.report(replica: 1, term: 1, last: (1, 10))])
            bench.pass(.milliseconds(120))
        }
        let lost = bench.controller.daemons.filter { $0.isIrreplaceable && !$0.isUp }
        #expect(lost.map(\.name) == ["node-2", "node-3"])
    }

    @Test func finishWaitsUntilAllDaemonsAreKnown() throws {
        let bench = try ControllerBench.threeNodes(formatVersion: .lowest)
        let effects = bench.step(.operationRequest(RequestID(1), .finishUpgrade(without: [])))
        let errors = effects.compactMap { effect -> DatabaseError? in
            guard case .operationResponse(_, .failure(let error)) = effect else { return nil }
            return error
        }
        #expect(errors.map(\.code) == [.unavailable])
    }

    /// Metadata restored from before the rise.
    @Test func aLevelAtWhichNodesWriteIsInForce() {
        let formatUpgrade = look(
            FormatUpgrade(), [node("a"), node("b", lowest: .highest, isUp: false)], at: 0)
        #expect(formatUpgrade == FormatUpgrade(formatVersion: .highest))
    }

    @Test func eachStepComesBackFromItsRecords() throws {
        var steps = [FormatUpgrade()]
        steps.append(look(steps[0], [node("a")], at: 0))
        steps.append(look(steps[1], [node("a")], at: 24))
        steps.append(
            try steps[1].finish(
                [
                    node("a"), node("b", isUp: false, replicas: 0),
                    node("c", isUp: false, replicas: 0),
                ],
                without: ["b", "c"], isHeld: false, revision: Revision(9)))
        steps.append(FormatUpgrade(formatVersion: .highest))
        for from in steps {
            for to in steps {
                var records = [FormatVersionMarker.key: Self.marker(FormatVersion.lowest.rawValue)]
                for change in FormatUpgrade().changes(to: from, version: "0.2.0")
                    + from.changes(to: to, version: "0.2.0")
                {
                    if case .put(let key, let value, _) = change {
                        records[key] = value
                    } else {
                        records[change.key] = nil
                    }
                }
                // A level never falls.
                guard to.formatVersion >= from.formatVersion else { continue }
                #expect(try FormatUpgrade { records[$0] } == to)
            }
        }
    }

    private static func marker(_ number: UInt8) -> Bytes {
        FormatVersionMarker(formatVersion: number, version: "0.5.0").encode()
    }

    /// A standby's snapshot may be from before the lowest version was finalized.
    @Test func aFinalizationOfAnEarlierVersionIsIgnored() throws {
        let records = [
            FormatVersionMarker.key: Self.marker(FormatVersion.lowest.rawValue - 1),
            FormatUpgrade.closingKey: Bytes("9".utf8),
        ]
        #expect(try FormatUpgrade { records[$0] } == FormatUpgrade())
    }

    @Test func oneThatIsNotKnownKeepsAControllerFromActing() throws {
        func level(_ number: UInt8) throws -> FormatVersion {
            let mark = FormatVersionMarker(formatVersion: number, version: "0.4.0")
            // Later versions have records that are not known here.
            let later = number > FormatVersion.highest.rawValue ? [Bytes("future/1".utf8)] : []
            let records = (later + [FormatVersionMarker.key]).map {
                MetadataRecord(
                    key: $0, value: mark.encode(), createRevision: Revision(3),
                    modRevision: Revision(3), lease: .none)
            }
            return try Controller(
                settings: ControllerSettings(name: "c1"),
                snapshot: MetadataSnapshot(revision: Revision(9), records: records),
                lease: LeaseID(1), clusterCandidate: 1, now: .origin
            ).formatVersion
        }
        #expect(try level(2) == .lowest)
        let error = #expect(throws: DatabaseError.self) {
            try level(FormatVersion.highest.rawValue + 1)
        }
        #expect(error?.fault == .newer)
        #expect(error?.message.contains("Install 0.4.0 or later") == true)
    }

    /// Only the node that took the name over can run.
    @Test func theRecordOfAWipedNodeIsNotWaitedFor() throws {
        let bench = try ControllerBench()
        bench.register(1, ControllerBench.registration("a"))
        bench.step(.connectionClosed(ConnectionID(1)))
        bench.register(2, ControllerBench.registration("a", incarnation: 2))
        #expect(bench.store.durable.nodes.map(\.name) == ["a~1", "a"])
        #expect(bench.controller.daemons.map(\.name) == ["a"])
    }

    // MARK: Time

    private static let controller = FormatUpgrade.Daemon(
        kind: .controller, name: "controller-1", version: "", formatVersions: .supported(),
        isUp: true,
        marked: 0)

    /// In a cluster with a router that is still to be upgraded.
    private func upgrading() throws -> ControllerBench {
        let bench = try ControllerBench(newCluster: NewCluster(formatVersion: .lowest))
        let old = FormatUpgrade.Daemon(
            kind: .router, name: "r", version: "", formatVersions: Self.previousRelease, isUp: true,
            marked: nil)
        bench.step(.clock(1_800_000_000_000))
        bench.step(.daemons([Self.controller, old]))
        #expect(bench.controller.formatUpgrade.phase(isHeld: false) == .mixed)
        return bench
    }

    @Test func aClockThatIsSetEndsNoWait() throws {
        let bench = try upgrading()
        var clock: UInt64 = 1_800_000_000_000
        func look(after hours: UInt64, shown: UInt64) -> FormatUpgrade.Phase {
            bench.now = bench.now + .seconds(hours * 3_600)
            clock += shown * 3_600_000
            bench.step(.clock(clock))
            bench.step(.daemons([Self.controller]))
            return bench.controller.formatUpgrade.phase(isHeld: false)
        }
        #expect(look(after: 0, shown: 0) == .waiting)
        #expect(look(after: 1, shown: 48) == .waiting)
        #expect(look(after: 23, shown: 23) == .waiting)
        #expect(look(after: 1, shown: 1) == .closing)
    }

    @Test func aPredecessorWhoseClockWasAheadDoesNotProlongTheWait() throws {
        let bench = try upgrading()
        bench.step(.daemons([Self.controller]))
        try #require(bench.controller.formatUpgrade.since != nil)
        bench.controller = try Controller(
            settings: bench.controller.settings, snapshot: bench.store.snapshot, lease: LeaseID(2),
            clusterCandidate: 1, now: bench.now)
        bench.step(.start)
        let takeOver: UInt64 = 1_700_000_000_000
        bench.step(.clock(takeOver))
        func look(after hours: UInt64) -> FormatUpgrade.Phase {
            bench.now = bench.now + .seconds(hours * 3_600)
            bench.step(.daemons([Self.controller]))
            return bench.controller.formatUpgrade.phase(isHeld: false)
        }
        #expect(look(after: 0) == .waiting)
        #expect(look(after: 23) == .waiting)
        #expect(bench.controller.finalizesAt == takeOver + 24 * 3_600_000)
        #expect(look(after: 1) == .closing)
    }

    /// A controller that did not track the wait in between admitted whoever came.
    @Test(arguments: [false, true]) func onlyTimeThatWasWatchedCounts(hasGap: Bool) throws {
        let bench = try upgrading()
        bench.step(.daemons([Self.controller]))
        #expect(bench.controller.formatUpgrade.since != nil)
        if hasGap {
            var other = MetadataTransaction()
            other.put(StoreKey.term) {
                $0.write(bench.controller.term.next())
                $0.write("controller-2")
            }
            _ = bench.store.commit(other)
        }
        bench.controller = try Controller(
            settings: bench.controller.settings, snapshot: bench.store.snapshot, lease: LeaseID(2),
            clusterCandidate: 1, now: bench.now)
        bench.step(.start)
        #expect(bench.controller.isActive)
        #expect((bench.controller.formatUpgrade.since == nil) == hasGap)
    }

    // MARK: A new cluster

    @Test func controllersMayDieWhileANewClusterBegins() {
        func founded() -> ClusterSimulation { ClusterSimulation(seed: 7) }
        EveryMoment.crashController(storesMin: 6, in: founded) { simulation in
            simulation.run(for: ClusterSimulation.upgradeTime)
        } checkModel: {
            #expect(Self.levels($0) == [.highest, .highest, .highest])
        } check: { simulation, comment in
            simulation.run(for: ClusterSimulation.upgradeTime + .seconds(6))
            #expect(simulation.controller?.formatVersion == .highest, comment)
            #expect(Self.levels(simulation) == [.highest, .highest, .highest], comment)
        }
    }

    // MARK: An upgraded cluster

    /// Three nodes with groups that know the highest level, and a fourth that does not run yet, where the previous release
    /// founded the cluster.
    private static func cluster() -> ClusterSimulation {
        var options = ClusterSimulation.Options()
        options.nodes = 4
        let simulation = ClusterSimulation(seed: 7, options)
        var founding = MetadataTransaction()
        founding.put(StoreKey.cluster) { $0.write(UInt64(0xC1)) }
        founding.put(IDAllocators())
        _ = simulation.store.commit(founding)
        simulation.crash(node: 3)
        simulation.run(for: .seconds(4))
        return simulation
    }

    private static func levels(_ simulation: ClusterSimulation) -> [FormatVersion] {
        zip(simulation.nodes, simulation.shells).filter { $0.0.id != .none }.map(
            \.1.formatVersions.onDisk.finalized)
    }

    /// From then on the level may rise.
    private static func begin(_ simulation: ClusterSimulation) {
        simulation.operate(1, .configure(name: "upgrade.after", value: "0s"))
    }

    @Test func controllersMayDieAtEachStep() {
        EveryMoment.crashController(storesMin: 3, in: Self.cluster) { simulation in
            Self.begin(simulation)
            simulation.run(for: ClusterSimulation.upgradeTime)
        } checkModel: {
            #expect(Self.levels($0) == [.highest, .highest, .highest])
        } check: { simulation, comment in
            Self.begin(simulation)
            simulation.run(for: ClusterSimulation.upgradeTime + .seconds(2))
            #expect(simulation.controller?.formatVersion == .highest, comment)
            #expect(Self.levels(simulation) == [.highest, .highest, .highest], comment)
        }
    }

    /// An old node joins, or one goes back to the old program, at each moment: it is waited for, or refused,
    /// and nobody sends it what it does not know.
    @Test(arguments: [2, 3]) func oldProgramsMayComeAtEachMoment(index: Int) {
        var ends: Set<FormatVersion> = []
        for moment in stride(from: -260, to: 2_500, by: 130) {
            let comment: Comment = "after \(moment) ms"
            let simulation = Self.cluster()
            let gap = Nanoseconds.milliseconds(UInt64(moment.magnitude))
            if moment >= 0 {
                Self.begin(simulation)
                simulation.run(for: gap)
            }
            simulation.crash(node: index)
            simulation.shells[index].highest = .lowest
            simulation.start(node: index)
            if moment < 0 {
                simulation.run(for: gap)
                Self.begin(simulation)
            }
            simulation.run(for: .seconds(3))
            #expect(simulation.violations == [], comment)
            ends.insert(simulation.controller?.formatVersion ?? .lowest)
            // With the new program it goes on.
            simulation.crash(node: index)
            simulation.shells[index].highest = .highest
            simulation.start(node: index)
            simulation.run(for: ClusterSimulation.upgradeTime)
            #expect(simulation.controller?.formatVersion == .highest, comment)
            #expect(Set(Self.levels(simulation)) == [.highest], comment)
            ControllerSimulationTests.expectConverged(simulation, comment)
        }
        #expect(
            ends.contains(.lowest) && ends.count > 1,
            "some came before the level rose, and some after")
    }

    @Test func aHoldAtEachMomentLeavesAllOrNoneAtTheNextLevel() {
        for time in stride(from: UInt64(0), to: 2_500, by: 130) {
            let comment: Comment = "after \(time) ms"
            let simulation = Self.cluster()
            Self.begin(simulation)
            simulation.run(for: .milliseconds(time))
            simulation.operate(2, .configure(name: "upgrade.hold", value: "on"))
            simulation.run(for: .seconds(3))
            #expect(simulation.violations == [], comment)
            let formatVersion = simulation.controller?.formatVersion ?? .lowest
            #expect(
                Self.levels(simulation) == [formatVersion, formatVersion, formatVersion], comment)
            // Marks are taken back: the old program can open the disks.
            let marks = simulation.shells[..<3].map(\.formatVersions.onDisk.mark)
            #expect(marks == [formatVersion, formatVersion, formatVersion], comment)
        }
    }
}
