// The net result of a story. That these are the controller's own words is shown by test_audit.py.

import AdminAPI
import KVBase
import ShardCore
import Testing

@testable import ClusterReports
@testable import ControllerCore

@Suite struct EventChangesTests {
    private static let time: UInt64 = 100

    private func told(
        _ at: UInt64, _ text: String, nodes: [UInt32] = [], group: UInt32 = 0, shard: UInt32 = 0
    ) -> Decision {
        var decision = Decision(
            number: at, at: at, nodes: nodes.map { NodeID($0) }, group: GroupID(group),
            operation: text.hasPrefix("operation 7") ? OperationID(7) : .none,
            shard: ShardID(shard), text: text)
        decision.table = shard == 0 ? "" : "orders"
        return decision
    }

    private func net(_ decisions: Decision...) -> [EventChanges.Item: String] {
        EventChanges(decisions, since: Self.time).net.mapValues { "\($0.then)>\($0.now)" }
    }

    private func cut(_ at: UInt64, _ key: String, upper: UInt32, group: UInt32 = 1) -> Decision {
        told(
            at,
            "operation 7 is done: shard 1 was cut at \(key): shard \(upper) has the keys from there on",
            group: group, shard: 1)
    }

    private func merge(_ at: UInt64, _ key: String, right: UInt32, group: UInt32 = 1) -> Decision {
        told(
            at,
            "operation 7 is done: shard 1 has taken in shard \(right); to undo: kvctl split orders --at \(key) --to none",
            group: group, shard: 1)
    }

    private func move(_ at: UInt64, _ shard: UInt32, _ from: Int, _ to: Int, _ end: String = "")
        -> Decision
    {
        told(
            at,
            "operation 7: group \(to) has taken shard \(shard) over from group \(from) with epoch 2 and copies it\(end)",
            shard: shard)
    }

    @Test(arguments: ["orders", "-t", "it's"], ["m", "a b", #"it's \xC3"#, "--at", "a --to none"])
    func aQuotedKeyIsTheSameBoundary(table: String, key: String) {
        let undo = Shell.kvctl("split", table, flags: ["--at", key, "--to", "none"])
        let merged = told(
            101, "operation 7 is done: shard 1 has taken in shard 2; to undo: \(undo)", group: 1,
            shard: 1)
        #expect(net(merged) == [.cut(ShardID(2)): "there>"])
        #expect(net(merged, cut(102, key, upper: 3)).isEmpty)
    }

    @Test func aFastClockDatesNothingBehindWhatFollowsIt() {
        let log = [
            told(700, "split.rate is 700 now, was 500: set by the operator"),
            told(90, "acts in term 6: c2"),
            told(101, "split.rate is 900 now, was 700: set by the operator"),
        ]
        let changes = EventChanges(DatedEvents(log, [], now: 1_000).decisions, since: Self.time)
        #expect(changes.net[.setting("split.rate")]?.then == "700")
    }

    @Test func whatWasChangedBackIsNoDifference() {
        #expect(
            net(
                told(1, "split.rate is 5 now, was 2000: set by the operator"),
                told(101, "split.rate is 6 now, was 5: set by the operator"),
                told(102, "split.rate is 2000, the default now, was 6: set by the operator"),
                told(103, "repair is off now, was auto: set by the operator"),
                told(104, "repair is auto, the default now, was off: set by the operator"),
                told(105, "refused a is b now, was c: set by the operator"))
                == [.setting("split.rate"): "5>2000"])
    }

    @Test func nodesComeAndGo() {
        #expect(
            net(
                told(1, "a is down: no heartbeat for 5000 ms", nodes: [1]),
                told(2, "b is down: no heartbeat for 5000 ms", nodes: [2]),
                // By the next controller.
                told(101, "a is down: no heartbeat for 5000 ms", nodes: [1]),
                told(102, "admitted node 2 b at x:1", nodes: [2]),
                told(103, "admitted new node 3 c at x:2", nodes: [3]),
                told(104, "c (node 3) is forgotten: asked for by the operator", nodes: [3]),
                told(105, "admitted new node 4 d at x:3 as a spare", nodes: [4]),
                told(106, "e is down: no heartbeat for 5000 ms", nodes: [5]),
                told(107, "e (node 5) is forgotten: asked for by the operator", nodes: [5]))
                == [.node(NodeID(2)): "down>up", .node(NodeID(4)): ">up", .node(NodeID(5)): "up>"])
    }

    @Test func aReplicaThatWentOnIsToldFromWhereItWas() {
        #expect(
            net(
                told(
                    101, "operation 7 is done: b has taken over group 1 from a", nodes: [1, 2],
                    group: 1),
                told(
                    102, "operation 7 is done: c has taken over group 1 from b", nodes: [2, 3],
                    group: 1),
                told(
                    103, "operation 7 is done: c has taken over group 2 from c", nodes: [3, 3],
                    group: 2),
                told(
                    104,
                    "operation 7 is done: group 3 goes on with 1 of 3 replicas, led by a; repair adds the others",
                    group: 3),
                told(
                    105, "operation 7 is done: group 3 has a replica on b now, 2 of 3", nodes: [2],
                    group: 3))
                == [
                    .replica(GroupID(1), NodeID(1)): "there>",
                    .replica(GroupID(1), NodeID(3)): ">there",
                    .quorumRecovery(GroupID(3)): ">1 of 3 replicas",
                    .replica(GroupID(3), NodeID(2)): ">there",
                ])
    }

    @Test func cutsAndMergesCancelEachOther() {
        #expect(net(cut(101, "m", upper: 2), merge(102, "m", right: 2)).isEmpty)
        #expect(net(merge(101, "m", right: 2), cut(102, "m", upper: 3)).isEmpty)
        #expect(
            net(merge(1, "m", right: 2), cut(102, "m", upper: 3)) == [.cut(ShardID(3)): ">there"])
        // The keys are in another group, whatever their shard is called.
        #expect(
            net(move(101, 2, 2, 1), merge(102, "m", right: 2, group: 2), cut(103, "m", upper: 3))
                == [.owner(ShardID(3)): "2>1"])
        #expect(
            net(cut(101, "a: shard 9 has the keys from there on", upper: 2))
                == [.cut(ShardID(2)): ">there"])
    }

    @Test func aMoveThatTurnedRoundIsNone() {
        #expect(net(move(101, 1, 1, 2), move(102, 1, 2, 1, " back")).isEmpty)
        #expect(net(move(102, 1, 2, 1, " back")).isEmpty)
        #expect(net(move(101, 1, 1, 2), move(102, 1, 2, 3)) == [.owner(ShardID(1)): "1>3"])
    }

    private func command(
        _ at: UInt64, _ verb: String, _ arguments: String, _ outcome: String = "done"
    )
        -> AuditedCommandView
    {
        AuditedCommandView(
            number: at, at: at, caller: "router-1", proven: Nullable(nil), address: "a", verb: verb,
            arguments: arguments, outcome: outcome, text: "")
    }

    @Test(arguments: [true, false]) func whetherATableWasThere(isWhole: Bool) {
        let changes = TableChanges(
            [
                command(1, "table.create", #"{"ifMissing":true,"name":"old"}"#),
                command(101, "table.create", #"{"ifMissing":true,"name":"old"}"#),
                command(102, "table.create", #"{"ifMissing":true,"name":"lax"}"#),
                command(103, "table.create", #"{"name":"a\"b\\","splits":["cut sho…"#),
                command(104, "table.drop", #"{"name":"gone"}"#),
                command(105, "table.drop", #"{"name":"never"}"#, "refused"),
            ], [told(106, "operation 7 is done: table back is there: 5 records")],
            since: Self.time, isWhole: isWhole
        ).changes
        #expect(Set(changes.keys) == ["old", "lax", #"a"b\"#, "gone", "back"])
        #expect(changes.filter { $0.value.wasThere == true }.keys.sorted() == ["gone", "old"])
        #expect(
            changes.filter { $0.value.wasThere == nil }.keys.sorted() == (isWhole ? [] : ["lax"]))
    }

    @Test func theEventLogReachesBackAsFarAsAllItsParts() {
        let (first, later, asked) = (told(1, ""), told(50, ""), command(70, "drain", "{}"))
        #expect(ClusterViews.reach(first, asked, auditFirst: 1, restoredAt: 0) == nil)
        #expect(ClusterViews.reach(later, asked, auditFirst: 1, restoredAt: 0)?.since == 50)
        #expect(ClusterViews.reach(later, asked, auditFirst: 69, restoredAt: 0)?.since == 70)
        #expect(ClusterViews.reach(later, asked, auditFirst: 69, restoredAt: 90)?.since == 90)
    }

    @Test func theAuditLogIsFollowed() {
        var (head, records, commands) = (AuditHead(), [MetadataRecord](), AuditedCommands())
        func append(_ event: AuditEntry.Event) {
            let entry = AuditEntry(
                after: head, at: 0, caller: "", address: "", verb: "drain", event: event
            ) { _ in [] }
            var writer = ByteWriter()
            entry.encode(into: &writer)
            records.append(
                MetadataRecord(
                    key: StoreKey.audit(entry.number), value: writer.take(), createRevision: .none,
                    modRevision: .none, lease: .none))
            head.next += 1
        }
        append(.requested(arguments: "{}"))
        append(.requested(arguments: "{}"))
        append(.answered(request: 1, isDone: true, text: ""))
        // The newest is still on its way to the store.
        commands.follow(Array(records.dropLast()), head: head)
        #expect(commands.all.map(\.outcome) == ["unknown", "unknown"] && commands.next == 3)
        commands.follow(Array(records.dropLast()), head: head)
        commands.follow(records, head: head)
        #expect(commands.all.map(\.outcome) == ["done", "unknown"] && commands.next == head.next)
        append(.answered(request: 2, isDone: false, text: ""))
        head.first = 2
        commands.follow(Array(records.dropFirst()), head: head)
        #expect(commands.all.map(\.number) == [2] && commands.all[0].outcome == "refused")
    }
}
