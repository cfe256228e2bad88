// Data leaves crowded and filling disks in time, moves little, and does not come back.

import KVBase
import Testing

@testable import BalanceCore

@Suite struct SpaceGoalTests {
    private typealias Disk = DiskModel.Disk
    private typealias Group = DiskModel.Group

    private let gibibyte = DiskModel.gibibyte

    /// Disks of 1,000 GiB, with so many GiB of other files.
    private func disks(_ foreign: Int...) -> [Disk] { foreign.map { Disk(foreign: $0 * gibibyte) } }

    /// Groups of one replica on these nodes, with so many GiB each.
    private func groups(on nodes: Int..., each size: Int) -> [Group] {
        nodes.map { Group(members: [$0], bytes: size * gibibyte) }
    }

    @Test func aJumpIsNoGrowthAndAShortLoadIsNotTrustedForLong() {
        var (jump, load) = (Trend(), Trend())
        for step in 0..<600 {
            jump.add(step == 300 ? gibibyte : 0, over: .seconds(5))
            #expect(jump.bytesPerHour == 0)
            load.add(step >= 594 ? 5_000 : 0, over: .seconds(5))
        }
        #expect(load.bytesPerHour == 3_600_000 && load.growth(within: .seconds(7_200)) == 600_000)
        for _ in 0..<2 { load.add(0, over: .seconds(5)) }
        #expect(load.bytesPerHour == 0)
    }

    @Test func sizesThatAreReportedRarelyStillShowGrowth() {
        var trend = Trend()
        for step in 1...720 { trend.add(step % 60 == 0 ? 300_000 : 0, over: .seconds(5)) }
        #expect(trend.growth(within: .seconds(7_200)) == 7_200_000)
    }

    /// At the higher rate, the disks last for an hour, and the three copies take 52 minutes. Nodes refuse writes with
    /// less than a thousandth free.
    @Test(arguments: [256, 2_560]) func aGrowingGroupLeavesThreeFillingDisksInTime(kibibytes: Int) {
        var model = DiskModel(
            disks: disks(930, 930, 930, 0, 0, 0),
            groups: [
                Group(members: [1, 2, 3], bytes: 60 * gibibyte, bytesPerSecond: kibibytes << 10),
                Group(members: [4, 5, 6]),
            ])
        model.run(seconds: 14_400)
        #expect(model.groups.map { $0.members.sorted() } == [[4, 5, 6], [4, 5, 6]])
        #expect(model.moves.count == 3 && model.leastFree >= 1, "\(model.moves)")
    }

    @Test func theFastestGrowingGroupGoesFirst() {
        var model = DiskModel(
            disks: disks(600, 0), groups: groups(on: 1, 1, 1, 2, 2, 2, each: 50))
        model.groups[1].bytesPerSecond = 4 << 20
        model.run(seconds: 86_400, step: 120)
        #expect(model.moves.map(\.group) == [2] && model.leastFree > 200, "\(model.moves)")
    }

    @Test(arguments: [(100, false), (180, false), (100, true)])
    func aCrowdedDiskGivesAwayNoMoreThanItMust(amplification: Int, keepsGarbage: Bool) {
        var model = DiskModel(
            disks: disks(850 - 4 * amplification / 2, 0),
            groups: groups(on: 1, 1, 1, 1, 2, 2, 2, 2, each: 50))
        (model.amplification, model.keepsGarbage) = (amplification, keepsGarbage)
        model.run(seconds: 270)
        #expect(model.moves.isEmpty, "a compaction may take the space for a while")
        model.run(seconds: 14_400)
        #expect(model.moves.count == (amplification == 100 ? 2 : 1), "\(model.moves)")
        #expect(model.moves.allSatisfy { $0.from == 1 })
    }

    @Test func aSmallDiskKeepsFewerReplicas() {
        var model = DiskModel(
            disks: [Disk(total: 250 * gibibyte), Disk(), Disk()],
            groups: groups(on: 1, 1, 1, 1, 2, 2, 2, 2, 3, 3, 3, 3, each: 30))
        for index in model.groups.indices { model.groups[index].bytesPerSecond = 200 << 10 }
        model.run(seconds: 3 * 86_400, step: 300)
        // At 79 GiB each, two groups fit below 78 % of it, so two must leave.
        #expect(model.moves.map(\.from) == [1, 1], "\(model.moves)")
        #expect(model.leastFree > 200 && model.movedBytes < 2 * 79 * gibibyte)
    }

    @Test func aFastGroupIsNotSentBackToASmallEmptyDisk() {
        var model = DiskModel(
            disks: [Disk(total: 8 * gibibyte), Disk(foreign: 400 * gibibyte)],
            groups: [Group(members: [1], bytesPerSecond: 15 << 20)] + groups(on: 2, each: 20))
        model.run(seconds: 600, step: 5)
        #expect(model.moves.map(\.goal) == [.space], "\(model.moves)")
    }

    @Test func aBulkLoadWithRoomMovesNothing() {
        var model = DiskModel(disks: disks(300, 0), groups: groups(on: 1, 2, each: 10))
        model.groups[0].bytesPerSecond = 100 << 20
        model.run(seconds: 1_200)
        model.groups[0].bytesPerSecond = 0
        model.run(seconds: 7_200)
        #expect(model.moves.isEmpty)
    }

    /// Other programs write and delete quickly, the nodes see that at different moments, and one has just joined.
    @Test(arguments: [50, 75, 79, 95]) func nodesOnOneFileSystemMoveNothingForSpace(percent: Int) {
        var model = DiskModel(
            disks: Array(repeating: Disk(total: 252 * gibibyte), count: 3),
            groups: (0..<4).map { _ in Group(members: [1, 2, 3], bytesPerSecond: 1 << 20) })
        var step = 0
        model.run(seconds: 900, step: 5) { model in
            step += 1
            if step == 100 { model.disks.append(Disk(total: 252 * DiskModel.gibibyte)) }
            for node in model.disks.indices {
                let others = ((step + node % 2) % 12) * (600 << 20)
                model.disks[node].foreign =
                    252 * DiskModel.gibibyte / 100 * percent + others - model.data(on: node + 1)
            }
        }
        #expect(model.moves.map(\.goal) == [.replicaCount, .replicaCount])
    }

    @Test func evenlyFullDisksAreLeftAlone() {
        var model = DiskModel(
            disks: disks(740, 700, 680), groups: groups(on: 1, 1, 2, 2, 3, 3, each: 50))
        model.run(seconds: 3_600)
        #expect(model.moves.isEmpty)
    }

    @Test func zonesStayApart() {
        var model = DiskModel(
            disks: disks(800, 0, 0, 0, 500),
            groups: [Group(members: [1, 2, 3], bytes: 50 * gibibyte)])
        for (node, zone) in [1, 2, 3, 2, 1].enumerated() { model.disks[node].zone = zone }
        model.run(seconds: 3_600)
        #expect(model.moves.map(\.to) == [5])
    }

    @Test func aSpareIsTakenOnlyBeforeWritesFail() {
        var model = DiskModel(disks: disks(950, 0), groups: groups(on: 1, each: 10))
        model.disks[1].isSpare = true
        model.run(seconds: 3_600)
        #expect(model.moves.isEmpty)
        model.groups[0].bytesPerSecond = 5 << 20
        model.run(seconds: 14_400)
        #expect(model.moves.map(\.to) == [2] && model.leastFree > 1)
    }

    @Test func idleGroupsLeaveADiskThatOtherProgramsFill() {
        var model = DiskModel(disks: disks(990, 0), groups: groups(on: 1, 1, 2, 2, each: 0))
        model.run(seconds: 600, step: 5)
        #expect(model.moves.isEmpty)
        model.run(seconds: 300, step: 5) { $0.disks[0].foreign += 100 << 20 }
        #expect(model.groups.allSatisfy { $0.members == [2] } && model.moves.count == 2)
    }

    @Test(arguments: [false, true]) func aBurstOfAnotherProgramMovesNothing(isSpare: Bool) {
        var model = DiskModel(disks: disks(950, 0), groups: groups(on: 1, each: 1))
        model.disks[1].isSpare = isSpare
        model.run(seconds: 60, step: 5)
        model.run(seconds: 30, step: 5) { $0.disks[0].foreign += 1_000 << 20 }
        model.run(seconds: 60, step: 5)
        #expect(model.moves.isEmpty)
        // Lasting growth counts, but takes no spare while 23 GiB are free.
        model.run(seconds: 200, step: 5) { $0.disks[0].foreign += 500 << 20 }
        #expect(model.moves.map(\.to) == (isSpare ? [] : [2]))
    }

    @Test func aLongCopyOfAnIdleGroupDoesNotHoldUpAGrowingOne() {
        var model = DiskModel(
            disks: disks(800, 0, 0),
            groups: groups(on: 1, each: 100) + groups(on: 1, 2, 2, 3, 3, each: 1))
        model.run(seconds: 360)
        #expect(model.moves.map(\.group) == [1])
        model.groups[1].bytesPerSecond = 200 << 20
        model.run(seconds: 240)
        #expect(model.moves.map(\.group) == [1, 2] && model.movedBytes == 0, "\(model.moves)")
    }

    @Test func aShardDoesNotMoveToAGroupInFewerZones() {
        var model = DiskModel(
            disks: disks(450, 0, 500, 500),
            groups: [Group(members: [1, 2], bytes: 400 * gibibyte), Group(members: [3, 4])])
        for (node, zone) in [1, 2, 3, 3].enumerated() { model.disks[node].zone = zone }
        model.run(seconds: 600)
        let actions = model.offers(.space).map(\.action)
        #expect(!actions.isEmpty)
        #expect(!actions.contains(.moveShard(ShardID(10), to: .group(GroupID(2)))))
    }

    @Test func aNewControllerContinues() {
        var model = DiskModel(
            disks: disks(650, 0), groups: groups(on: 1, 1, 1, 1, 2, 2, 2, 2, each: 50))
        for _ in 0..<12 {
            model.run(seconds: 600)
            model.failOver()
        }
        #expect(model.moves.map(\.from) == [1, 1] && model.percentUsed(on: 1) == 75)
    }

    @Test(arguments: [true, false]) func aGroupThatFitsNowhereShedsAShard(hasOtherGroup: Bool) {
        var model = DiskModel(disks: disks(450, 500), groups: groups(on: 1, each: 400))
        if hasOtherGroup { model.groups += groups(on: 2, each: 1) }
        model.run(seconds: 600)
        let target: BalanceStep.Destination =
            hasOtherGroup ? .group(GroupID(2)) : .newGroup(members: [NodeID(2)], leader: NodeID(2))
        #expect(model.offers(.space).first?.action == .moveShard(ShardID(10), to: target))
    }

    @Test func laterGoalsLeaveACrowdedDiskAlone() {
        var model = DiskModel(
            disks: disks(760, 0, 0),
            groups: groups(on: 1, each: 1) + groups(on: 2, each: 128)
                + groups(on: 3, 3, 3, each: 97))
        #expect(!model.offers(.replicaCount).isEmpty && !model.offers(.groupBytes).isEmpty)
        model.run(seconds: 30)
        #expect(model.moves.isEmpty && model.offers(.groupBytes).isEmpty)
        let planner = model.balancer.planner(onRequest: model.snapshot)
        let layout = planner.layout(for: .cost)
        #expect(!layout.accepts(0, bytes: 0) && layout.accepts(1, bytes: gibibyte))
        #expect(layout.groups[0].facts.freeSpace == 0)
        #expect(planner.objection(to: .merge(.zero, from: GroupID(2), to: GroupID(1))) != nil)

        // A node with the weight 0 is emptied all the same.
        var snapshot = model.snapshot
        snapshot.nodes[1].replicaWeight = 0
        snapshot.nodes[2].takesReplicas = false
        let emptying = model.balancer.planner(onRequest: snapshot)
        #expect(emptying.objection(to: .replica(GroupID(2), from: NodeID(2), to: NodeID(1))) == nil)
    }

    @Test func directoriesOnOneFileSystemCountOnce() {
        let ids = (0..<3).map { SpaceReport.DiskID(node: NodeID(1), index: $0) }
        let disks = zip(ids, [(7, 100), (7, 100), (8, 900)]).map { id, system in
            var disk = SpaceReport.Disk(
                id: id, totalBytes: 1_000 * gibibyte, freeBytes: system.1 * gibibyte, dataBytes: 0)
            disk.fileSystem = UInt64(system.0)
            return disk
        }
        let map = SpaceMap(disks, turn: 0)
        #expect(map.volumes.map(\.disks) == [[0, 1], [2]])
        #expect(map.disks(on: NodeID(1), for: GroupID(1), from: NodeID(2)) == [2])
    }
}
