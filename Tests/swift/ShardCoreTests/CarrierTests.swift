// The most of everything that a cluster accepts fits what carries it: see docs/reference/limits.md.

import KVBase
import ShardCore
import Testing

@Suite struct CarrierTests {
    /// A cluster of so many nodes with the longest texts has room.
    private static let nodes = 4_000

    private static func text(_ number: Int, _ count: Int) -> String {
        let number = "\(number)"
        return String(repeating: "x", count: count - number.count) + number
    }

    private static let tables = (1...Table.countMax).map { number in
        var table = Table(
            id: TableID(UInt32(number)), name: text(number, Limits.tableNameBytesMax),
            partitioning: .hash(virtualRanges: UInt16(Limits.initialShardsMax)), engine: .lsm,
            replicas: 5, state: .active)
        table.creator = UInt64(number)
        return table
    }

    private static func node(_ number: Int) -> Node {
        let long = text(number, Limits.nodeTextBytesMax)
        return Node(
            id: NodeID(UInt32(number)), name: text(number, Limits.daemonNameBytesMax),
            rpcAddress: long, adminAddress: long, zone: long, isSpare: false,
            diskCount: UInt8(Limits.dataDirectoriesMax))
    }

    private func size(_ encode: (inout ByteWriter) -> Void) -> Int {
        var writer = ByteWriter()
        encode(&writer)
        return writer.count
    }

    /// The head goes to a controller in one frame, and a node keeps as much as its address book.
    @Test func allNamesFitAFrame() throws {
        let head = NodeInventory(
            cluster: 1, node: Self.node(1), controllerTerm: Term(1), isControlled: false,
            mapRevision: Revision(1), nodes: (1...Self.nodes).map(Self.node), tables: Self.tables,
            groups: [])
        var writer = ByteWriter()
        head.encodeHead(into: &writer)
        #expect(writer.count < Limits.frameBytesMax)
        let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try NodeInventory(headFrom: &reader)
        }
        #expect(read == head)
    }

    @Test func allTablesFitTheMap() {
        let tables = Self.tables.map { MapChange.table($0) }
        let update = MapUpdate(
            isFull: true, from: .none, to: Revision(1),
            changes: tables + (1...Self.nodes).map { .node(Self.node($0)) })
        let pieces = update.pieces()
        #expect(pieces.flatMap(\.changes) == update.changes)
        #expect(pieces.allSatisfy { size($0.encode) < Limits.frameBytesMax })
    }

    /// As a node with 20,000 replicas sends it; no key in it is longer than 64 KiB.
    @Test func theLargestHeartbeatFitsAFrame() {
        let disks = (1...Limits.dataDirectoriesMax).map { number in
            DiskReport(
                path: Self.text(number, 4_096), state: .full, totalBytes: 1, freeBytes: 0,
                dataBytes: 1)
        }
        let replicas = (1...20_000 as ClosedRange<UInt32>).map { number in
            ReplicaReport(
                group: GroupID(number), replica: ReplicaID(number), role: .leader, state: .active,
                term: Term(1), lastTerm: Term(1), lastIndex: LogIndex(1), commit: LogIndex(1),
                applied: LogIndex(1), leader: ReplicaID(number), isServing: true,
                members: (1...5).map { _ in
                    MemberReport(
                        replica: ReplicaID(number), role: .voter, match: LogIndex(1),
                        snapshotBytes: 1)
                })
        }
        func marks(_ keyBytes: Int) -> KeySpread {
            let key = Bytes(repeating: 1, count: keyBytes)
            return KeySpread((1...4).map { KeySpread.Mark(key: key, below: $0) })
        }
        // The sender adds reports until they have the bytes of a piece.
        let key = Bytes(repeating: 1, count: 64 << 10)
        let shard = ShardReport(
            shard: ShardID(1), epoch: Epoch(1), bytes: 1, records: 1, middle: key,
            spread: marks(key.count))
        let shards = Array(repeating: shard, count: Limits.pieceBytesMax / (5 * key.count) + 1)
        let sampled = Bytes(repeating: 1, count: ShardLoad.sampledKeyBytesMax)
        let load = ShardLoad(
            shard: ShardID(1), epoch: Epoch(1), reads: 1, writes: 1, median: sampled,
            hottest: sampled, hottestPercent: 50, spread: marks(sampled.count))
        let report = LoadReport(
            groups: replicas.map { GroupLoad(group: $0.group, reads: 1, writes: 1) },
            shards: Array(repeating: load, count: LoadReport.shardsMax))
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: Revision(1),
            loopDelay: .zero, disks: disks, replicas: replicas, shards: shards, load: report,
            silentFollowers: replicas.flatMap { Array(repeating: $0.replica, count: 4) })
        #expect(size(heartbeat.encode) < Limits.frameBytesMax)
    }

    // MARK: Numbers of others

    private func read(_ heartbeat: NodeHeartbeat) throws(DatabaseError) -> NodeHeartbeat {
        var writer = ByteWriter()
        heartbeat.encode(into: &writer)
        return try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try NodeHeartbeat(from: &reader)
        }
    }

    /// Controllers add them up over all shards and disks.
    @Test func absurdAmountsAreCut() throws {
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: Revision(1),
            loopDelay: .zero,
            disks: [
                DiskReport(
                    path: "d", state: .healthy, totalBytes: .max, freeBytes: .max, dataBytes: .max)
            ],
            replicas: [
                ReplicaReport(
                    group: GroupID(1), replica: ReplicaID(1), role: .leader, state: .active,
                    term: Term(1), lastTerm: Term(1), lastIndex: LogIndex(1), commit: LogIndex(1),
                    applied: LogIndex(1), leader: ReplicaID(1), isServing: true,
                    members: [
                        MemberReport(
                            replica: ReplicaID(2), role: .learner, match: .none, snapshotBytes: .max
                        )
                    ])
            ],
            shards: [
                ShardReport(
                    shard: ShardID(1), epoch: Epoch(1), bytes: .max, records: .max,
                    spread: KeySpread([KeySpread.Mark(key: [2], below: .max)]))
            ])
        let read = try read(heartbeat)
        let disk = try #require(read.disks.first)
        #expect([disk.totalBytes, disk.freeBytes, disk.dataBytes].max() == DiskReport.bytesMax)
        let shard = try #require(read.shards.first)
        #expect(!shard.bytes.multipliedReportingOverflow(by: 1 << 19).overflow)
        #expect(!shard.records.multipliedReportingOverflow(by: 1 << 19).overflow)
        #expect(shard.spread.below([2]) == KeySpread.whole)
        // A pace is told by the thousandth of a second.
        let sent = try #require(read.replicas.first?.members.first?.snapshotBytes)
        #expect(!sent.multipliedReportingOverflow(by: 1_000).overflow)
    }

    @Test(arguments: [(UInt64.max, 1), (1, UInt64.max)] as [(UInt64, UInt64)])
    func aTermOrIndexWithoutANextOneIsMalformed(term: UInt64, index: UInt64) {
        let replica = ReplicaReport(
            group: GroupID(1), replica: ReplicaID(1), role: .leader, state: .active,
            term: Term(term), lastTerm: Term(1), lastIndex: LogIndex(index), commit: LogIndex(1),
            applied: LogIndex(1), leader: ReplicaID(1), isServing: true)
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 1, sequence: 1, mapRevision: Revision(1),
            loopDelay: .zero, disks: [], replicas: [replica], shards: [])
        let error = #expect(throws: DatabaseError.self) { try read(heartbeat) }
        #expect(error?.code == .malformed)
    }
}
