import ControllerCore
import KVBase
import ShardCore
import TestKit
import Testing

@testable import FleetCore

@Suite struct CopyTests {
    @Test func aCopyIsReadAsItWasWritten() throws {
        let fleet = SampleCluster.fleet()
        var copy = SampleCluster.copy(of: fleet)
        SampleCluster.burden(&copy, fleet, GroupID(1), requests: 5, bytes: 1 << 20)
        copy.settings.nodeDownAfter = .seconds(7)
        copy.replicaCopyRate = 1_000_000
        let read = try ClusterCopy(copy.encode())
        #expect(read.members == copy.members)
        #expect(read.records.map(\.key) == copy.records.map(\.key))
        #expect(read.records.map(\.value) == copy.records.map(\.value))
        #expect(read.settings.nodeDownAfter == .seconds(7))
        #expect(read.replicaCopyRate == 1_000_000 && read.shardCopyRate == nil)
        #expect(read.at == copy.at)
        #expect(read.members.count == 4)
    }

    /// A later controller says more at the end of what it has of each node.
    @Test func whatLaterVersionsAddIsPassedOver() throws {
        var copy = SampleCluster.copy(of: SampleCluster.fleet())
        // With all that stands behind the first release's part.
        copy.members[0].heartbeat.silentFollowers = []
        copy.members[0].heartbeat.load = LoadReport(
            groups: [], shards: [],
            heat: [ShardHeat(shard: ShardID(1), heat: Heat(reads: 1))])
        copy.members[0].heartbeat.load?.vitals = NodeVitals()
        copy.members[0].heartbeat.load?.vitals?.waiting = 1
        copy.members[0].heartbeat.load?.timings = LoadTimings()
        copy.members[0].heartbeat.load?.blockedGroups = [GroupID(1)]
        copy.members[0].heartbeat.backup = BackupReport()
        copy.members[0].heartbeat.load?.links = [
            LinkMeasurement(
                peer: NodeID(2), roundTrip: .microseconds(250), sent: 40, lost: 3,
                interruptionAge: .milliseconds(2_500)),
            LinkMeasurement(peer: NodeID(3), roundTrip: nil),
        ]
        copy.members[0].heartbeat.replicas[0].shortage = SpaceShortage(
            neededBytes: 2, availableBytes: 1)
        var digest = ShardDigest(
            group: GroupID(1), replica: ReplicaID(1), shard: ShardID(1), epoch: Epoch(1),
            index: LogIndex(1), digest: 1, records: 1)
        digest.collections = CollectionReport()
        copy.members[0].heartbeat.digests = [digest]
        func bytes(more: Bytes) -> Bytes {
            var (heartbeat, whole) = (ByteWriter(), ByteWriter())
            copy.members[0].heartbeat.encode(into: &heartbeat)
            heartbeat.writeRaw(more)
            whole.write(heartbeat.take())
            return whole.take()
        }
        let later = copy.encode().replacing(bytes(more: []), with: bytes(more: [1, 2, 3]))
        #expect(later.count == copy.encode().count + 3)
        #expect(try ClusterCopy(later).members == copy.members)
    }

    /// Whatever the metadata have: keys, tokens, passwords and who asked for what stay with the controllers.
    @Test func secretsAreNotCopied() {
        let fleet = SampleCluster.fleet()
        let hidden = [
            "security", "token/1", "identity/0/node-1", "audit/1", "controller/audit",
            "controller/acting", "controller/home", "something/new",
        ]
        let records = hidden.map {
            MetadataRecord(
                key: Bytes($0.utf8), value: Bytes("secret".utf8), createRevision: Revision(1),
                modRevision: Revision(1), lease: .none)
        }
        let copy = ClusterCopy(
            of: fleet.controller, fleet.snapshot.records + records, now: fleet.now)
        #expect(!copy.records.isEmpty)
        #expect(
            copy.records.allSatisfy { !hidden.contains(String(decoding: $0.key, as: UTF8.self)) })
    }

    @Test func damagedCopiesAreRefused() {
        let bytes = SampleCluster.copy(of: SampleCluster.fleet()).encode()
        // The last byte is optional.
        for count in [0, 1, 20, bytes.count / 2, bytes.count - 2] {
            #expect(throws: DatabaseError.self) { try ClusterCopy(Bytes(bytes.prefix(count))) }
        }
        #expect(throws: DatabaseError.self) { try ClusterCopy([2] + bytes.dropFirst()) }
    }

    // MARK: Names

    private func lose(_ word: String, _ copy: ClusterCopy) throws -> Question {
        var question = Question()
        try Names(copy, SampleCluster.controllers).lose(word, in: &question)
        return question
    }

    @Test func namesAreThoseOfNodesZonesAndControllers() throws {
        var copy = SampleCluster.copy(of: SampleCluster.fleet())
        for index in copy.members.indices {
            copy.members[index].registration.zone = index < 2 ? "a" : "node-3"
        }
        #expect(try lose("node-1", copy).nodes == ["node-1"])
        #expect(try lose("a", copy).nodes == ["node-0", "node-1"])
        #expect(try lose("controller-3", copy).controllers == ["controller-3"])
        #expect(try lose("zone:node-3", copy).nodes == ["node-2", "node-3"])
        #expect(try lose("node:node-3", copy).nodes == ["node-3"])
        for word in [
            "node-3",
            "node-9",
            "zone:b",
        ] {
            do {
                _ = try lose(word, copy)
                Issue.record("\(word) was taken")
            } catch let error as DatabaseError {
                #expect(Golden.mismatch(error.message, word) == nil)
            }
        }
    }
}
