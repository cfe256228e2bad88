// What belongs together in the story is told once.

import AdminAPI
import KVBase
import ShardCore
import Testing

@testable import ClusterReports
@testable import ControllerCore

@Suite struct TimelineTests {
    private func command(_ number: UInt64, _ verb: String) -> AuditedCommandView {
        AuditedCommandView(
            number: number, at: number * 10, caller: "anna@laptop", proven: Nullable(nil),
            address: "a",
            verb: verb, arguments: "{}", outcome: "done", text: "")
    }

    private func decision(
        _ number: UInt64, at: UInt64, operation: UInt32 = 0, cause: UInt64 = 0,
        _ kind: Decision.Kind = .decision
    ) -> Decision {
        var decision = Decision(
            number: number, at: at, nodes: [], group: .none, operation: OperationID(operation),
            text: "decision \(number)")
        (decision.cause, decision.kind) = (cause, kind)
        if kind == .leaders { decision.storedEvent = .leadersChanged(from: "", reason: "") }
        return decision
    }

    private func list(steps: Bool) -> [EventEntry] {
        let datedEvents = DatedEvents(
            [
                decision(1, at: 5), decision(2, at: 11, cause: 1),
                // An operation that somebody asked for, and one that is part of it.
                decision(3, at: 31, operation: 7, cause: 3), decision(4, at: 33, operation: 8),
                decision(5, at: 60, operation: 7),
                // The finding with this number is no command.
                decision(6, at: 70, cause: 5, .relief), decision(7, at: 80, operation: 9),
            ], [command(1, "config.set"), command(3, "drain"), command(5, "table.create")], now: 100
        )
        return EventEntry.list(datedEvents, steps: steps) {
            $0 == OperationID(8) ? OperationID(7) : $0
        }
    }

    @Test func aCommandIsToldWithWhatItChanged() {
        let entries = list(steps: false)
        #expect(entries.map(\.at) == [5, 10, 30, 50, 70, 80])
        #expect(entries.map { $0.command?.number } == [nil, 1, 3, 5, nil, nil])
        #expect(entries.map { $0.decisions.map(\.number) } == [[1], [2], [3, 4, 5], [], [6], [7]])
        #expect(entries.map(\.operation.rawValue) == [0, 0, 7, 0, 0, 9])
    }

    /// `now`: also when the time that the clock showed has come.
    @Test(arguments: [40, 2 * 86_400_000 as UInt64])
    func whatAFastClockHasDatedIsNotLaterThanWhatFollows(now: UInt64) {
        let ahead: UInt64 = 86_400_000
        var late = command(2, "drain")
        late.at += ahead
        let datedEvents = DatedEvents(
            [decision(1, at: 15), decision(2, at: 25 + ahead, cause: 2), decision(3, at: 35)],
            [command(1, "config.set"), late], now: now)
        let entries = EventEntry.list(datedEvents, steps: false) { $0 }
        #expect(entries.map(\.at) == [10, 15, 35, 35])
        #expect(entries.map { $0.decisions.map(\.number) } == [[], [1], [2], [3]])
    }

    @Test func aLastCommandOfAFastClockDoesNotStayTheNewest() {
        var late = command(2, "table.create")
        late.at = 900_000
        let decisions = [decision(1, at: 899_000), decision(2, at: 35), decision(3, at: 50)]
        #expect(DatedEvents(decisions, [late], now: 60).commands.map(\.at) == [35])
    }

    @Test func neitherLeadersNorAClockThatWasNeverSetDateOthersBack() {
        let now: UInt64 = 1_800_000_000_000
        let datedEvents = DatedEvents(
            [
                decision(1, at: now - 20), decision(2, at: now - 25, .leaders),
                decision(3, at: now - 10), decision(4, at: 7), decision(5, at: now - 5),
            ], [], now: now)
        #expect(datedEvents.decisions.map { now - $0.at } == [20, 25, 10, 10, 5])
    }

    /// `acts`: the controller with that clock still does.
    @Test(arguments: [false, true]) func aSlowClockLeavesTheTimesOfOthers(acts: Bool) {
        let hour: UInt64 = 3_600_000
        let hours: [UInt64] = Array(100..<124) + (acts ? [111] : [111, 125])
        let datedEvents = DatedEvents(
            hours.map { decision($0, at: $0 * hour) }, [], now: (acts ? 112 : 126) * hour)
        let wanted: [UInt64] = Array(100..<124) + (acts ? [123] : [123, 125])
        #expect(datedEvents.decisions.map { $0.at / hour } == wanted)
    }

    @Test func stepsStandByThemselves() {
        let entries = list(steps: true)
        #expect(entries.count == 10)
        #expect(entries.allSatisfy { $0.decisions.count <= 1 })
    }

    @Test(arguments: [
        ("node-1 is down", "node-1", true), ("node-12 is down", "node-1", false),
        ("my-node-1 is down", "node-1", false), ("leads group 1, 2", "group 1", true),
        ("leads group 12", "group 1", false), ("on node-1", "node-1", true), ("", "a", false),
        ("aa a", "a", true), ("a", "", false),
    ])
    func namesAreFoundWhole(text: String, words: String, isThere: Bool) {
        #expect(text.mentions(words) == isThere)
    }

    @Test func aSwapNamesBothTablesAndNoNode() {
        let arguments = #"{"table":"orders","with":"restored"}"#
        #expect(EventSubject.table("orders").isNamed(by: "table.swap", arguments))
        #expect(EventSubject.table("restored").isNamed(by: "table.swap", arguments))
        #expect(!EventSubject.node(NodeID(1), "restored").isNamed(by: "table.swap", arguments))
        #expect(!EventSubject.table("spare").isNamed(by: "replace", #"{"with":"spare"}"#))
    }

    @Test func commandsAreFoundByWhatTheyName() {
        let table = EventSubject.table("orders")
        #expect(table.isNamed(by: "table.create", #"{"name":"orders"}"#))
        #expect(!table.isNamed(by: "config.set", #"{"name":"orders"}"#))
        #expect(table.isNamed(by: "apply", #"{"table":"orders","verb":"split"}"#))
        #expect(!table.isNamed(by: "split", #"{"table":"orders2"}"#))
        #expect(EventSubject.node(NodeID(1), "node-1").isNamed(by: "drain", #"{"node":"node-1"}"#))
        #expect(EventSubject.group(GroupID(3)).isNamed(by: "transfer", #"{"group":3,"node":"a"}"#))
        #expect(!EventSubject.group(GroupID(3)).isNamed(by: "transfer", #"{"group":31}"#))
    }

}
