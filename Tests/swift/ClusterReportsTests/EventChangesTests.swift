// The net result of a sequence of events.

import AdminAPI
import KVBase
import ShardCore
import Testing

@testable import ClusterReports
@testable import ControllerCore

@Suite struct EventChangesTests {
    private static let time: UInt64 = 100

    private func entry(
        _ at: UInt64, _ event: ClusterEvent, nodes: [UInt32] = [], group: UInt32 = 0,
        shard: UInt32 = 0
    ) -> Decision {
        var decision = Decision(
            number: at, at: at, nodes: nodes.map { NodeID($0) }, group: GroupID(group),
            operation: .none, shard: ShardID(shard), text: "")
        decision.storedEvent = event
        decision.table = shard == 0 ? "" : "orders"
        return decision
    }

    private func net(_ decisions: Decision...) -> [EventChanges.Item: String] {
        EventChanges(decisions, since: Self.time).net.mapValues { "\($0.then)>\($0.now)" }
    }

    private func cut(_ at: UInt64, _ key: String, upper: UInt32) -> Decision {
        entry(
            at, .shardSplit(shard: ShardID(1), upper: ShardID(upper), key: key), group: 1, shard: 1)
    }

    private func merge(_ at: UInt64, _ key: String, right: UInt32, group: UInt32 = 1) -> Decision {
        entry(
            at, .shardsMerged(shard: ShardID(1), upper: ShardID(right), key: key), group: group,
            shard: 1)
    }

    private func move(_ at: UInt64, _ shard: UInt32, _ from: UInt32, _ to: UInt32) -> Decision {
        entry(
            at,
            .shardHandedOver(
                shard: ShardID(shard), from: GroupID(from), to: GroupID(to), epoch: Epoch(2),
                isRollback: false), shard: shard)
    }

    private func setting(_ at: UInt64, _ name: String, _ from: String, _ to: String) -> Decision {
        entry(at, .settingChanged(name: name, from: from, to: to, isDefault: false))
    }

    @Test func aFastClockDatesNothingBehindWhatFollowsIt() {
        let log = [
            setting(700, "split.rate", "500", "700"), entry(90, .plain(.controllerActive)),
            setting(101, "split.rate", "700", "900"),
        ]
        let changes = EventChanges(DatedEvents(log, [], now: 1_000).decisions, since: Self.time)
        #expect(changes.net[.setting("split.rate")]?.then == "700")
    }

    @Test func whatWasChangedBackIsNoDifference() {
        let changes = net(
            setting(1, "split.rate", "2000", "5"), setting(101, "split.rate", "5", "6"),
            setting(102, "split.rate", "6", "2000"), setting(103, "repair", "auto", "off"),
            setting(104, "repair", "off", "auto"), entry(105, .plain(.refused)))
        #expect(changes == [.setting("split.rate"): "5>2000"])
    }

    @Test func nodesComeAndGo() {
        func down(_ at: UInt64, _ id: UInt32) -> Decision {
            entry(at, .nodeDown(node: "n\(id)", silenceMs: 5_000), nodes: [id])
        }
        func admitted(_ at: UInt64, _ id: UInt32, isNew: Bool) -> Decision {
            entry(
                at, .nodeAdmitted(node: "n\(id)", id: NodeID(id), address: "x:1", isNew: isNew),
                nodes: [id])
        }
        func removed(_ at: UInt64, _ id: UInt32) -> Decision {
            entry(at, .nodeRemoved(node: "n\(id)", id: NodeID(id)), nodes: [id])
        }
        // The next controller reports node 1 as down again.
        let changes = net(
            down(1, 1), down(2, 2), down(101, 1), admitted(102, 2, isNew: false),
            admitted(103, 3, isNew: true),
            removed(104, 3), admitted(105, 4, isNew: true), down(106, 5), removed(107, 5))
        #expect(
            changes == [
                .node(NodeID(2)): "down>up", .node(NodeID(4)): ">up", .node(NodeID(5)): "up>",
            ])
    }

    @Test func aReplicaThatMovedTwiceIsShownFromItsFirstNode() {
        let changes = net(
            entry(
                101, .replicaReplaced(group: GroupID(1), from: "a", to: "b"), nodes: [1, 2],
                group: 1),
            entry(
                102, .replicaReplaced(group: GroupID(1), from: "b", to: "c"), nodes: [2, 3],
                group: 1),
            entry(
                103, .replicaReplaced(group: GroupID(2), from: "c", to: "c"), nodes: [3, 3],
                group: 2),
            entry(
                104, .quorumRecovered(group: GroupID(3), left: 1, wanted: 3, isQuorumTable: false),
                group: 3),
            entry(105, .replicaAdded(group: GroupID(3), node: "b"), nodes: [2], group: 3))
        let expected: [EventChanges.Item: String] = [
            .replica(GroupID(1), NodeID(1)): "there>", .replica(GroupID(1), NodeID(3)): ">there",
            .quorumRecovery(GroupID(3)): ">1 of 3 replicas",
            .replica(GroupID(3), NodeID(2)): ">there",
        ]
        #expect(changes == expected)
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
        #expect(net(merge(101, "m", right: 2)) == [.cut(ShardID(2)): "there>"])
    }

    @Test func aMoveThatTurnedRoundIsNone() {
        let rollback = entry(
            102,
            .shardHandedOver(
                shard: ShardID(1), from: GroupID(2), to: GroupID(1), epoch: Epoch(3),
                isRollback: true), shard: 1)
        #expect(net(move(101, 1, 1, 2), rollback).isEmpty)
        #expect(net(rollback).isEmpty)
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
        var restored = entry(106, .tableRestored(table: "back"))
        restored.operation = OperationID(7)
        let changes = TableChanges(
            [
                command(1, "table.create", #"{"ifMissing":true,"name":"old"}"#),
                command(101, "table.create", #"{"ifMissing":true,"name":"old"}"#),
                command(102, "table.create", #"{"ifMissing":true,"name":"lax"}"#),
                command(103, "table.create", #"{"name":"a\"b\\","splits":["cut sho…"#),
                command(104, "table.drop", #"{"name":"gone"}"#),
                command(105, "table.drop", #"{"name":"never"}"#, "refused"),
            ], [restored],
            since: Self.time, isWhole: isWhole
        ).changes
        #expect(Set(changes.keys) == ["old", "lax", #"a"b\"#, "gone", "back"])
        #expect(changes.filter { $0.value.wasThere == true }.keys.sorted() == ["gone", "old"])
        #expect(
            changes.filter { $0.value.wasThere == nil }.keys.sorted() == (isWhole ? [] : ["lax"]))
    }

    @Test func theEventLogReachesBackAsFarAsAllItsParts() {
        let (first, later, asked) = (
            entry(1, .plain(.other)), entry(50, .plain(.other)), command(70, "drain", "{}")
        )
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
