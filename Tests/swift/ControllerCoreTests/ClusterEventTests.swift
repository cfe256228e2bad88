import BalanceCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import ControllerCore
@testable import ControllerKit

/// An event, and the entry that release 0.3 stores for it.
private struct Sample {
    let event: ClusterEvent
    let prefix: String
    let sentence: String
    var entry: Decision

    /// `text` has a bar before and after the event's own sentence.
    init(
        _ event: ClusterEvent, _ text: String, nodes: UInt32 = 0, shard: UInt32 = 0,
        kind: Decision.Kind = .decision
    ) {
        let parts = text.split(separator: "|", omittingEmptySubsequences: false).map(String.init)
        self.event = event
        (prefix, sentence) = (parts[0], parts[1])
        entry = Decision(
            number: 1, at: 2, nodes: (0..<nodes).map { NodeID($0 + 1) }, group: GroupID(1),
            operation: text.hasPrefix("operation 7") ? OperationID(7) : .none,
            shard: ShardID(shard), text: parts.joined())
        entry.kind = kind
    }

    /// These sentences are a storage format: do not reword them.
    static let all = [
        Sample(
            .nodeAdmitted(node: "n 1", id: NodeID(1), address: "h:1", isNew: true),
            "|admitted new node 1 n 1 at h:1| as a spare", nodes: 1),
        Sample(
            .nodeAdmitted(node: "n1", id: NodeID(1), address: "h:1", isNew: false),
            "|admitted node 1 n1 at h:1|; it runs 2 now, was 1", nodes: 1),
        Sample(
            .nodeSuspect(node: "n1", reason: "its connection broke"),
            "|n1 is suspect: its connection broke|", nodes: 1),
        Sample(
            .nodeDown(node: "n1", silenceMs: 5_020), "|n1 is down: no heartbeat for 5020 ms|",
            nodes: 1),
        Sample(.nodeUp(node: "n1"), "|n1 sends heartbeats again|, after 700 ms", nodes: 1),
        Sample(
            .nodeRemoved(node: "n1", id: NodeID(1)), "|n1 (node 1) is forgotten|: asked", nodes: 1),
        Sample(
            .maintenanceStarted(node: "n1", duration: "1h"), "|n1 is in maintenance for 1h|: asked",
            nodes: 1),
        Sample(
            .maintenanceEnded(node: "n1", reason: "expired"),
            "|the maintenance of n1 has ended: expired|", nodes: 1),
        Sample(
            .weightChanged(node: "n1", from: 10, to: 0),
            "|the weight of n1 is 0 now, was 10: set by the operator|; more", nodes: 1),
        Sample(
            .settingChanged(name: "repair", from: "off", to: "auto", isDefault: true),
            "|repair is auto, the default now, was off: set by the operator|"),
        Sample(
            .leadersChanged(from: "n1", reason: "it stepped down"),
            "n2 leads group 1| instead of n1 (it stepped down)|; nobody served it for up to 9 ms",
            nodes: 2),
        Sample(
            .shardSplit(shard: ShardID(1), upper: ShardID(2), key: "a: b"),
            "operation 7 is done: |shard 1 was cut at a: b: shard 2 has the keys from there on|",
            shard: 1),
        Sample(
            .shardsMerged(shard: ShardID(1), upper: ShardID(2), key: "m"),
            "operation 7 is done: |shard 1 has taken in shard 2|; to undo: kvctl split t --at m --to none",
            shard: 1),
        Sample(
            .shardHandedOver(
                shard: ShardID(1), from: GroupID(2), to: GroupID(1), epoch: Epoch(3),
                isRollback: true),
            "operation 7: |group 1 has taken shard 1 over from group 2 with epoch 3 and copies it back|",
            shard: 1),
        Sample(
            .replicaReplaced(group: GroupID(1), from: "n1", to: "n2"),
            "operation 7 is done: |n2 has taken over group 1 from n1|; the cancellation came too late",
            nodes: 2),
        Sample(
            .replicaReplaced(group: GroupID(1), from: "n1", to: "n1"),
            "operation 7 is done: |n1 has taken over group 1 again, with a new replica|", nodes: 2),
        Sample(
            .replicaAdded(group: GroupID(1), node: "n1"),
            "operation 7 is done: |group 1 has a replica on n1 now|, 2 of 3", nodes: 1),
        Sample(
            .quorumRecovered(group: GroupID(1), left: 1, wanted: 3, isQuorumTable: true),
            "operation 7 is done: |group 1 goes on with 1 of 3 owners|, without n2, n3"),
        Sample(
            .tableRestored(table: "orders"),
            "operation 7 is done: |table orders is there|: 5 records"),
        Sample(
            .finding(code: "RK020", message: "n1 is down"), "|RK020: n1 is down|", kind: .finding),
        Sample(
            .alert(name: "KVNodeDown (instance h:1)", summary: "n1 is down"),
            "|KVNodeDown (instance h:1): n1 is down|", kind: .alert),
    ]
}

@Suite struct ClusterEventTests {
    @Test func releasedSentencesAreStillWrittenAndRead() {
        for sample in Sample.all {
            #expect(sample.event.text(at: .fifth) == sample.sentence)
            #expect(sample.entry.event == sample.event, "\(sample.entry.text)")
        }
    }

    @Test func aQuotedSentenceIsNotItsEvent() {
        for sample in [
            Sample(.plain(.refused), "refused node |x is suspect: y|", nodes: 1),
            Sample(.plain(.other), "repair waits: |x is suspect: y|", nodes: 1),
            Sample(.plain(.operationCancelled), "operation 7 is cancelled: |x leads group 1|"),
        ] {
            #expect(sample.entry.event == sample.event)
        }
    }

    @Test(arguments: [nil, DecisionCheck(id: 8, before: 1, expected: 2)])
    func aStoredEventDoesNotDependOnTheText(check: DecisionCheck?) throws {
        for event in Sample.all.map(\.event) + ClusterEvent.Plain.allCases.map(ClusterEvent.plain) {
            var entry = Sample.all[0].entry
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

    @Test(arguments: [FormatVersion.first, .third, .fifth, .sixth])
    func anEventIsKnownAtEveryLevelAndStoredFromTheSixth(formatVersion: FormatVersion) throws {
        let bench = try ControllerBench.threeNodes(formatVersion: formatVersion)
        bench.step(.connectionClosed(ConnectionID(1)))
        let entry = try #require(
            bench.store.durable.decisions.last {
                if case .nodeSuspect("node-1", _) = $0.event { true } else { false }
            })
        #expect((entry.storedEvent != nil) == (formatVersion == .sixth))
    }
}

@Suite struct EventGoldenTests {
    @Test func typesFieldsAndWording() throws {
        let lines = Sample.all.map { sample in
            let record = EventRecord(sample.event)
            let fields = record.fields.map(\.name).joined(separator: ", ")
            return "\(record.type)(\(fields))\n    \(sample.prefix)\(sample.event.text(at: .sixth))"
        }
        let plain = ClusterEvent.Plain.allCases.map(\.rawValue)
        #expect(try Golden.difference(lines + plain, from: "events.txt") == nil)
    }
}
