import BalanceCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// An event, and the text that precedes its own in a log entry.
private struct Sample {
    let event: ClusterEvent
    let prefix: String

    init(_ event: ClusterEvent, after prefix: String = "") {
        (self.event, self.prefix) = (event, prefix)
    }

    static let all = [
        Sample(.nodeAdmitted(node: "n 1", id: NodeID(1), address: "h:1", isNew: true)),
        Sample(.nodeAdmitted(node: "n1", id: NodeID(1), address: "h:1", isNew: false)),
        Sample(.nodeSuspect(node: "n1", reason: "its connection broke")),
        Sample(.nodeDown(node: "n1", silenceMs: 5_020)),
        Sample(.nodeUp(node: "n1")),
        Sample(.nodeRemoved(node: "n1", id: NodeID(1))),
        Sample(.maintenanceStarted(node: "n1", duration: "1h")),
        Sample(.maintenanceEnded(node: "n1", reason: "expired")),
        Sample(.weightChanged(node: "n1", from: 10, to: 0)),
        Sample(.settingChanged(name: "repair", from: "off", to: "auto", isDefault: true)),
        Sample(
            .leadersChanged(from: "n1", reason: "it stepped down"), after: "n2 leads group 1"),
        Sample(
            .shardSplit(shard: ShardID(1), upper: ShardID(2), key: "a: b"),
            after: "operation 7 is done: "),
        Sample(
            .shardsMerged(shard: ShardID(1), upper: ShardID(2), key: "m"),
            after: "operation 7 is done: "),
        Sample(
            .shardHandedOver(
                shard: ShardID(1), from: GroupID(2), to: GroupID(1), epoch: Epoch(3),
                isRollback: true), after: "operation 7: "),
        Sample(
            .replicaReplaced(group: GroupID(1), from: "n1", to: "n2"),
            after: "operation 7 is done: "),
        Sample(
            .replicaReplaced(group: GroupID(1), from: "n1", to: "n1"),
            after: "operation 7 is done: "),
        Sample(
            .replicaAdded(group: GroupID(1), node: "n1"), after: "operation 7 is done: "),
        Sample(
            .quorumRecovered(group: GroupID(1), left: 1, wanted: 3, isQuorumTable: true),
            after: "operation 7 is done: "),
        Sample(
            .tableRestored(table: "orders"), after: "operation 7 is done: "),
        Sample(.finding(code: "RK020", message: "n1 is down")),
        Sample(.alert(name: "KVNodeDown (instance h:1)", summary: "n1 is down")),
    ]
}

@Suite struct ClusterEventTests {
    private let text = "n1 is down: no heartbeat for 5020 ms"

    /// Release 0.1 stored an entry up to its text, and release 0.3 added its kind and origin.
    @Test(arguments: [false, true])
    func anEntryWithoutAnEventKeepsItsTextAndHasTheTypeOther(hasKind: Bool) throws {
        var writer = ByteWriter()
        for number: UInt64 in [1, 2] { writer.write(number) }
        // A list of one node, then the group, the operation and the shard.
        for number: UInt32 in [1, 1, 0, 0, 0] { writer.write(number) }
        writer.write(text)
        if hasKind {
            writer.write(Decision.Kind.daemon.rawValue)
            writer.write(UInt32(0))
            writer.write("")
            writer.write(UInt64(0))
        }
        let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try Decision(from: &reader)
        }
        #expect(read.text == text && read.event == .plain(.other))
        #expect(read.nodes == [NodeID(1)] && read.kind == (hasKind ? .daemon : .decision))
    }

    @Test(arguments: [nil, DecisionCheck(id: 8, before: 1, expected: 2)])
    func aStoredEventDoesNotDependOnTheText(check: DecisionCheck?) throws {
        for event in Sample.all.map(\.event) + ClusterEvent.Plain.allCases.map(ClusterEvent.plain) {
            var entry = Decision(
                number: 1, at: 2, nodes: [NodeID(1)], group: GroupID(1), operation: .none,
                text: text)
            (entry.storedEvent, entry.check, entry.kind) = (event, check, .daemon)
            var writer = ByteWriter()
            entry.encode(into: &writer)
            let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try Decision(from: &reader)
            }
            #expect(read == entry && read.event == event)
        }
    }

    @Test func laterTypesAndFieldsAreReadable() throws {
        #expect(try EventRecord("future", ["a": .bool(true)]).event() == .plain(.other))
        #expect(
            try EventRecord("nodeUp", ["a": .number(1), "node": .string("n")]).event()
                == .nodeUp(node: "n"))
        #expect(throws: DatabaseError.self) {
            try EventRecord("nodeRemoved", ["node": .string("n"), "id": .number(.max)]).event()
        }
    }

    @Test(arguments: [FormatVersion.lowest, .highest])
    func anEventIsStoredWithItsType(formatVersion: FormatVersion) throws {
        let bench = try ControllerBench.threeNodes(formatVersion: formatVersion)
        bench.step(.connectionClosed(ConnectionID(1)))
        let suspect = ClusterEvent.nodeSuspect(node: "node-1", reason: "its connection broke")
        #expect(bench.store.events.contains(suspect))
    }
}

@Suite struct EventGoldenTests {
    @Test func typesFieldsAndWording() throws {
        let lines = Sample.all.map { sample in
            let record = EventRecord(sample.event)
            let fields = record.fields.map(\.name).joined(separator: ", ")
            return "\(record.type)(\(fields))\n    \(sample.prefix)\(sample.event.text)"
        }
        let plain = ClusterEvent.Plain.allCases.map(\.rawValue)
        #expect(try Golden.difference(lines + plain, from: "events.txt") == nil)
    }
}
