import ControllerCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import FleetCore

@Suite struct ForecastTests {
    /// `rebalance` would even out a load that is all on one node before it reaches the rating.
    private static let rated: [Question.Setting] = [
        .init(name: "split.rate", value: "2000"), .init(name: "rebalance", value: "off"),
    ]

    private func ask(
        _ copy: ClusterCopy, _ body: (inout Question) -> Void
    ) throws -> Forecast {
        var question = Question()
        body(&question)
        return try Forecaster.forecast(question, about: copy, SampleCluster.controllers)
    }

    @Test func aSpareTakesOverFromANodeThatDies() throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        for group in fleet.controller.groups.elements {
            SampleCluster.burden(&copy, fleet, group.record.id, requests: 10, bytes: 6 << 20)
        }
        let leader = try #require(fleet.controller.groups[GroupID(1)]?.leader.node)
        let name = try #require(fleet.controller.nodes[leader]?.record.name)
        let forecast = try ask(copy) { $0.nodes = [name] }

        let outage = try #require(forecast.outages.first)
        #expect(forecast.outages.count == 1)
        #expect(outage.groups.contains(1) && outage.tables == ["table-0"])
        #expect(outage.at == SampleCluster.madeAt && outage.lasts == 235)

        #expect(forecast.course.missedAt == SampleCluster.madeAt)
        #expect((230...300).contains(forecast.course.ledAfter ?? 0))
        #expect(forecast.course.replaced == 2 && forecast.course.left == 0)
        // 5 s until it is down, 5 s of grace, and 24 MiB for each group at 24 MiB/s, one after the other.
        #expect((11_000...17_000).contains(forecast.course.wholeAfter ?? 0))
        #expect(forecast.copiedBytes == 48 << 20)

        let lost = try #require(forecast.nodes.first { $0.name == name })
        #expect(lost.state == "lost" && lost.before?.replicas == 2 && lost.after == nil)
        let spare = try #require(forecast.nodes.first { $0.name == "node-3" })
        #expect(spare.before?.replicas == 0 && spare.after?.replicas == 2)
        let served = forecast.nodes.reduce(0) { $0 + ($1.after?.operations ?? 0) }
        #expect(served == 80)

        #expect(forecast.events.first?.text.hasPrefix("\(name) is suspect: ") == true)
        #expect(forecast.events.contains { $0.kind == "operation" && $0.until ?? 0 > $0.at })
        // Two of three nodes stop both groups.
        #expect(forecast.dangers.first?.nodes.count == 2)
        #expect(forecast.dangers.first?.groups == [1, 2])
        #expect(forecast.lack != nil)
        #expect(forecast.advice.map(\.verb) == ["drain"])
        #expect(forecast.limit == nil && forecast.omitted == 0)
    }

    /// They are counted, not simulated.
    @Test func groupsWithoutALeaderAreNotForgotten() throws {
        var controllers = SampleCluster.controllers
        func group(_ id: UInt32, _ owners: [String], writes: Int = 2) {
            let table = LeaderlessGroup.Table(
                name: "q\(id)", reads: 2, writes: writes, isSloppy: false)
            controllers.leaderless.append(
                LeaderlessGroup(
                    id: id, tables: [table], owners: owners, hintReplicas: [], copies: 3)
            )
        }
        group(7, ["node-0", "node-1", "node-2"])
        group(8, ["node-1", "node-2"])
        group(9, ["node-0", "node-1", "node-2"], writes: 3)
        var question = Question()
        question.nodes = ["node-1"]
        let forecast = try Forecaster.forecast(
            question, about: SampleCluster.copy(of: SampleCluster.fleet()), controllers)
        let outage = try #require(forecast.outages.first { $0.tables == ["q8"] })
        #expect(outage.groups == [8] && outage.lasts == nil)
        let notes = forecast.notes.joined(separator: "; ")
        #expect(Golden.mismatch(notes, "quorum groups") == nil)
        #expect(forecast.dangers.contains { $0.nodes == ["node-0"] && $0.groups == [9] })
    }

    @Test(arguments: [
        (["node-0", "node-1"], ["strict"]),
        (["node-0", "node-1", "node-3"], ["strict", "sloppy"]),
    ])
    func eachTableWithoutALeaderHasItsOwnTerms(lost: [String], stopped: [String]) throws {
        var controllers = SampleCluster.controllers
        controllers.leaderless = [
            LeaderlessGroup(
                id: 7,
                tables: [
                    .init(name: "strict", reads: 2, writes: 2, isSloppy: false),
                    .init(name: "sloppy", reads: 2, writes: 2, isSloppy: true),
                    .init(name: "weak", reads: 1, writes: 1, isSloppy: false),
                ], owners: ["node-0", "node-1", "node-2"], hintReplicas: ["node-3"], copies: 3)
        ]
        var question = Question()
        (question.nodes, question.seconds) = (lost, 1)
        let forecast = try Forecaster.forecast(
            question, about: SampleCluster.copy(of: SampleCluster.fleet()), controllers)
        #expect(forecast.outages.first { $0.groups == [7] }?.tables == stopped)
        // The weak one is served on, by the last owner.
        #expect(forecast.dangers.contains { $0.nodes == ["node-2"] && $0.groups == [7] })
    }

    @Test func theSameQuestionHasTheSameResponse() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        func respond() throws -> Forecast {
            try ask(try ClusterCopy(copy.encode())) { question in
                question.nodes = ["node-1"]
                question.load = [.init(percent: 300)]
                question.added = 1
            }
        }
        #expect(try respond() == respond())
    }

    @Test func aGroupWithoutAMajorityStaysDown() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        let forecast = try ask(copy) { $0.nodes = ["node-0", "node-1"] }
        #expect(forecast.outages.flatMap(\.groups).sorted() == [1, 2])
        #expect(forecast.outages.allSatisfy { $0.lasts == nil })
        #expect(forecast.course.left == 4 && forecast.course.wholeAfter == nil)
        #expect(forecast.dangers.isEmpty)
    }

    @Test func whoComesBackInTimeKeepsItsReplicas() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        let restart = try ask(copy) { question in
            question.nodes = ["node-0"]
            question.away = 4
        }
        #expect(restart.course.replaced == 0 && restart.copiedBytes == 0)
        #expect(restart.nodes.map { $0.after?.replicas } == [2, 2, 2, 0])
        let blackout = try ask(copy) { question in
            question.nodes = ["node-0", "node-1"]
            question.away = 3_600
        }
        #expect(blackout.nodes.allSatisfy { $0.after != nil && $0.state != "lost" })
        #expect(Set(blackout.outages.flatMap(\.groups)) == [1, 2])
        #expect(blackout.outages.allSatisfy { (3_600_000...3_605_000).contains($0.lasts ?? 0) })
    }

    @Test func aGroupThatGetsTooManyRequestsGivesShardsAway() throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        let count = fleet.controller.shards.count(in: GroupID(1))
        SampleCluster.burden(&copy, fleet, GroupID(1), requests: UInt32(1_600 / count))
        let calm = try ask(copy) {
            $0.settings = Self.rated
            $0.load = [.init(percent: 110)]
        }
        #expect(!calm.advice.contains { $0.verb == "move" })

        let doubled = try ask(copy) {
            $0.settings = Self.rated
            $0.load = [.init(table: "table-0", percent: 200)]
        }
        let move = try #require(doubled.advice.first)
        #expect(move.verb == "move" && move.table == "table-0")
        #expect(Golden.mismatch(move.reason, "move reason") == nil)
        let after = doubled.nodes.compactMap { $0.after?.operations }
        #expect(after.reduce(0, +) >= 3_100 && after.max() ?? 0 <= 2_400, "\(after)")
    }

    /// 1,600 requests/s come over the rating of 2,000 when an eighth of the way to three times as many is done.
    @Test func whatGrowsReachesItsBoundInItsTime() throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        let count = fleet.controller.shards.count(in: GroupID(1))
        SampleCluster.burden(&copy, fleet, GroupID(1), requests: UInt32(1_600 / count))
        let day: UInt64 = 86_400
        let forecast = try ask(copy) { question in
            question.settings = Self.rated
            question.load = [.init(percent: 300)]
            question.seconds = 80 * day
        }
        let first = try #require(forecast.events.first { $0.kind == "operation" })
        let days = (first.at - SampleCluster.madeAt) / 1_000 / day
        #expect((9...12).contains(days), "\(first)")
        #expect(forecast.until == SampleCluster.madeAt + 80 * day * 1_000)
        #expect(forecast.limit == nil)
    }

    @Test func anUnevenLoadBelowTheRatingIsEvenedOutAfterRebalanceSustain() throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        SampleCluster.burden(&copy, fleet, GroupID(1), requests: 400)
        let forecast = try ask(copy) {
            $0.settings = [.init(name: "balance.cpu.percent", value: "2")]
            $0.load = [.init(percent: 110)]
        }
        let first = try #require(forecast.events.first { $0.kind == "operation" })
        #expect(first.at >= SampleCluster.madeAt + 300_000, "\(first)")
        #expect(forecast.advice.first?.verb == "move")
    }

    /// The same few requests are left alone while they are cheap.
    @Test(arguments: [0, 200_000] as [UInt64])
    func costlyRequestsAreSpreadWithDefaultSettings(listed: UInt64) throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        SampleCluster.burden(&copy, fleet, GroupID(1), requests: 10, listed: listed)
        let forecast = try ask(copy) { $0.load = [.init(percent: 110)] }
        let busiest = forecast.nodes.compactMap { $0.after?.operations }.max()
        #expect(busiest == (listed == 0 ? 44 : 22), "\(forecast.events)")
        #expect(forecast.limit == nil)
    }

    @Test func aNodeThatJoinsGetsItsShare() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet(spares: 0))
        let forecast = try ask(copy) { $0.added = 1 }
        let new = try #require(forecast.nodes.last)
        #expect(new.name == "new-1" && new.state == "added" && new.before == nil)
        #expect(new.after?.replicas == 1)
        #expect(forecast.outages.isEmpty)
    }

    @Test func whoIsLeftOfTheControllersDecidesWhetherAnythingIs() throws {
        let fleet = SampleCluster.fleet()
        let copy = SampleCluster.copy(of: fleet)
        let leader = try #require(fleet.controller.groups[GroupID(1)]?.leader.node)
        let name = try #require(fleet.controller.nodes[leader]?.record.name)
        let another = try ask(copy) { question in
            question.controllers = ["controller-2"]
            question.nodes = [name]
        }
        #expect(another.course.left == 0)
        #expect(another.events.contains { $0.text.hasPrefix("became the active controller ") })
        let nobody = try ask(copy) { question in
            question.controllers = ["controller-1", "controller-3"]
            question.nodes = [name]
        }
        #expect(nobody.events.isEmpty && nobody.course.left == 2)
        // Groups find their leaders by themselves.
        #expect(nobody.outages.map(\.lasts) == [3_000])
        #expect(Golden.mismatch(nobody.notes.first, "no controller") == nil)
    }

    @Test func aFullDiskLeadsNothing() throws {
        let fleet = SampleCluster.fleet()
        let leader = try #require(fleet.controller.groups[GroupID(1)]?.leader.node)
        let name = try #require(fleet.controller.nodes[leader]?.record.name)
        let forecast = try ask(SampleCluster.copy(of: fleet)) { $0.full = [name] }
        let node = try #require(forecast.nodes.first { $0.name == name })
        #expect(node.state == "full" && node.before?.leaders ?? 0 > 0)
        #expect(node.after?.leaders == 0)
    }

    @Test(arguments: [20, 24 * 60] as [UInt64])
    func watchesForAsLongAsRepairWaits(minutes: UInt64) throws {
        let forecast = try ask(SampleCluster.copy(of: SampleCluster.fleet())) { question in
            question.nodes = ["node-1"]
            question.settings = [.init(name: "repair.after", value: "\(minutes)m")]
        }
        #expect(forecast.course.replaced > 0 && forecast.course.left == 0)
        #expect(forecast.course.wholeAfter ?? 0 > minutes * 60_000)
    }

    @Test func settingsAreThoseOfTheController() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        let forecast = try ask(copy) { question in
            question.settings = [.init(name: "repair", value: "off")]
            question.nodes = ["node-0"]
        }
        #expect(forecast.course.left == 2 && forecast.course.replaced == 0)
        #expect(throws: DatabaseError.self) {
            try ask(copy) { $0.settings = [.init(name: "repair", value: "perhaps")] }
        }
    }

    @Test func unknownTablesAreRefusedWithThoseThatThereAre() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        do throws(DatabaseError) {
            var question = Question()
            question.data = [.init(table: "orders", percent: 200)]
            _ = try Forecaster.forecast(question, about: copy, SampleCluster.controllers)
            Issue.record("there is no such table")
        } catch {
            #expect(Golden.mismatch(error.message, "unknown table") == nil)
        }
    }

    @Test func whatIsDownAlreadyIsAnOutageToo() throws {
        var fleet = SampleCluster.fleet()
        fleet.kill([0, 1])
        fleet.pass(milliseconds: 1_000)
        let forecast = try ask(SampleCluster.copy(of: fleet)) { $0.added = 1 }
        #expect(forecast.outages.map(\.groups) == [[1, 2]])
        #expect(forecast.outages.allSatisfy { $0.lasts == nil })
    }

    @Test func whatAnOperatorHasStoppedIsNotAdvised() throws {
        var fleet = SampleCluster.fleet()
        let shard = try #require(fleet.controller.shards.elements.first { $0.group == GroupID(1) })
        // The new group is not led yet when the move is cancelled.
        try fleet.ask(.move(shard.id, to: .new))
        let move = try #require(fleet.controller.storedOperations.last?.record.id)
        #expect(try ask(SampleCluster.copy(of: fleet)) { $0.seconds = 1 }.advice == [], "it runs")
        try fleet.ask(.cancel(move))
        fleet.pass(milliseconds: 3_000)
        #expect(fleet.controller.records.storedOperation(move)?.record.isFinished == true)
        #expect(fleet.controller.shards[shard.id]?.epoch == shard.epoch)
        #expect(try ask(SampleCluster.copy(of: fleet)) { $0.seconds = 1 }.advice == [])
    }

    @Test func adviceCanBeGivenToAShell() {
        let advice = Forecast.Advice(
            verb: "split", table: "a$(b)", shard: 3, at: "it's; \\x00", to: "new", reason: "")
        #expect(
            advice.commandLine
                == #"kvctl split 'a$(b)' --shard 3 --at 'it'\''s; \x00' --to new"#)
        #expect(
            Forecast.Advice(verb: "drain", node: "n-1", reason: "").commandLine
                == "kvctl node drain n-1"
        )
    }

    @Test func aRepairEndsAtWhateverStepOfItTheCopyIsMade() throws {
        var fleet = try SimulatedFleet(
            SampleCluster.copy(of: SampleCluster.fleet()), paces: .atOnce)
        fleet.begin()
        fleet.kill(0)
        var steps: [OperationRecord.Step] = []
        for _ in 0..<1_000 where steps.last != .done {
            fleet.pass(milliseconds: 25)
            guard let step = fleet.controller.storedOperations.first?.record.step,
                step != steps.last
            else { continue }
            steps.append(step)
            var copy = SampleCluster.copy(of: fleet)
            for isLeaderSilent in [false, true] {
                for index in copy.members.indices where isLeaderSilent {
                    for replica in copy.members[index].heartbeat.replicas.indices {
                        copy.members[index].heartbeat.replicas[replica].members = []
                    }
                }
                let forecast = try ask(copy) { $0.seconds = 20 }
                #expect(forecast.nodes.last?.after?.replicas == 2, "\(step)")
                #expect(forecast.dangers.first?.nodes.count == 2, "\(step)")
            }
        }
        #expect(steps.contains(.adding) && steps.last == .done, "\(steps)")
    }

    /// The clock was an hour ahead when the repair began, and right when it ended.
    @Test func aClockThatWasSetBackMisleadsNoForecast() throws {
        var copy = SampleCluster.copy(of: SampleCluster.fleet())
        copy.at += 3_600_000
        var fleet = try SimulatedFleet(copy, paces: .atOnce)
        fleet.begin()
        fleet.kill(0)
        for _ in 0..<1_000 where fleet.controller.storedOperations.isEmpty {
            fleet.pass(milliseconds: 25)
        }
        copy = SampleCluster.copy(of: fleet)
        copy.at -= 3_600_000
        fleet = try SimulatedFleet(copy, paces: .atOnce)
        fleet.begin()
        fleet.pass(milliseconds: 20_000)
        copy = SampleCluster.copy(of: fleet)
        let (fact, _) = try Forecaster.actualOutage(
            copy, losing: ["node-0"], since: SampleCluster.madeAt)
        #expect(fact.left == 0 && fact.wholeAfter == 0, "\(fact)")
        let course = try ask(copy) { $0.nodes = ["node-0"] }.course
        #expect(course.missedAt == nil && course.replaced == 0, "that was no part of the forecast")
    }

    @Test func whatIsMoreThanAForecastCanHaveIsRefused() {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        #expect(throws: DatabaseError.self) { try ask(copy) { $0.away = .max } }
    }

    /// What is foretold in large steps of time comes in small ones, and the records of the controller tell the same of it.
    @Test func theFactIsAsForetold() throws {
        let copy = SampleCluster.copy(of: SampleCluster.fleet())
        let forecast = try ask(copy) { $0.nodes = ["node-0"] }
        var fleet = try SimulatedFleet(
            copy, paces: FleetTimings(election: .milliseconds(235), replica: 0, shard: 0))
        fleet.begin()
        fleet.kill(0)
        fleet.pass(milliseconds: 30_000)
        let (fact, nodes) = try Forecaster.actualOutage(
            SampleCluster.copy(of: fleet), losing: ["node-0"], since: SampleCluster.madeAt)
        #expect(fact.replaced == forecast.course.replaced && fact.left == 0)
        let (came, foretold) = (fact.wholeAfter ?? 0, forecast.course.wholeAfter ?? .max)
        #expect(max(came, foretold) - min(came, foretold) <= came / 5, "\(came), \(foretold)")
        let replicas = forecast.nodes.compactMap { $0.after?.replicas }
        #expect(nodes.compactMap { $0.after?.replicas } == replicas)
    }
}
