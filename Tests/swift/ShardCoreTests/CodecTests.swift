import KVBase
import QuorumCore
import ShardCore
import Testing

@Suite struct CodecTests {
    /// `ends`: where senders of earlier versions end.
    private func roundTrip<Value: Equatable>(
        _ value: Value, _ encode: (Value, inout ByteWriter) -> Void, ends: [Int] = [],
        _ decode: (inout ByteReader) throws(DatabaseError) -> Value
    ) throws {
        var writer = ByteWriter()
        encode(value, &writer)
        #expect(try ByteReader.decode(writer.bytes, decode) == value)
        // Every other cut is an error, never a trap.
        for count in 0..<writer.bytes.count where !ends.contains(count) {
            #expect(throws: DatabaseError.self) {
                try ByteReader.decode(Bytes(writer.bytes[..<count]), decode)
            }
        }
    }

    private let shard = Shard(
        id: ShardID(7), table: TableID(3), range: KeyRange(start: [1], end: [2, 0]),
        group: GroupID(4), epoch: Epoch(9), state: .active)
    private let group = Group(
        id: GroupID(4), engine: .btree,
        placements: [Placement(replica: ReplicaID(1), node: NodeID(2), disk: 0)], state: .creating)

    private let placement = QuorumPlacement(
        epoch: Epoch(2), owners: [ReplicaID(1), ReplicaID(2)], hintReplicas: [ReplicaID(3)]
    ).filling(ReplicaID(4), for: ReplicaID(1))
    private var leaderless: Group {
        var group = group
        group.isRaftGroup = false
        return group
    }

    @Test func admissions() throws {
        let admission = NodeAdmission(node: NodeID(1), cluster: 2, controllerTerm: Term(7))
        try roundTrip(admission, { $0.encode(into: &$1) }, NodeAdmission.init(from:))
    }

    @Test func mapUpdates() throws {
        let table = Table(
            id: TableID(3), name: "stocks", partitioning: .hash(virtualRanges: 64), engine: .lsm,
            replicas: 3, state: .dropping)
        let node = Node(
            id: NodeID(2), name: "node-2", rpcAddress: "a:1", adminAddress: "a:2", zone: "z",
            isSpare: true, diskCount: 2)
        let leader = GroupLeader(group: GroupID(4), term: Term(5), node: NodeID(2))
        let update = MapUpdate(
            isFull: false, from: Revision(1), to: Revision(2),
            changes: [
                .table(table), .tableRemoved(TableID(1)), .shard(shard),
                .shardRemoved(ShardID(1), TableID(2)), .group(group), .groupRemoved(GroupID(9)),
                .node(node), .nodeRemoved(NodeID(8)), .leader(leader),
                .owners(ShardID(1), placement), .group(leaderless),
            ])
        try roundTrip(
            update, { $0.encode(into: &$1) },
            { (reader) throws(DatabaseError) in try MapUpdate(from: &reader) })
    }

    @Test func shardCommands() throws {
        let id = shard.id
        let commands: [ShardCommand] = [
            .split(id, Epoch(9), at: [1, 2], into: ShardID(8)),
            .fence(id, Epoch(9), to: GroupID(5)),
            .activate(
                shard, .hash(virtualRanges: 8), from: GroupID(5),
                floor: Sequencer(time: 1, counter: 2, node: NodeID(3))),
            .advance(id, Epoch(10), from: [1], to: [1, 7]),
            .advance(id, Epoch(10), from: [1], to: nil),
            .finish(id, Epoch(10)), .release(id, Epoch(11)), .decline(id, Epoch(10)),
            .adopt(shard, .range, next: ShardID(8)),
            .restore(
                shard, .hash(virtualRanges: 8),
                from: ArchivedRecords(
                    cluster: 5, table: TableID(6),
                    recoveryPoint: Sequencer(time: 1, counter: 2, node: NodeID(3)),
                    keys: KeyRange(start: [7], end: [8, 9]))),
        ]
        for command in commands {
            #expect(command.shard == id)
            try roundTrip(
                command, { $0.encode(into: &$1) },
                { (reader) throws(DatabaseError) in try ShardCommand(from: &reader) })
        }
    }

    /// Both are told beside their lists, which older programs read too.
    @Test func aHeartbeatTellsOfWhatIsRestored() throws {
        var copies = [1, 2].map {
            CopyReport(
                shard: ShardID($0), epoch: Epoch(1), isWhole: false, bytes: 2, records: 3,
                isThrottled: false)
        }
        copies[1].problem = "the backup ends too early"
        let digests = [5, 0].map {
            ShardDigest(
                group: GroupID(1), replica: ReplicaID(2), shard: ShardID(3), epoch: Epoch(4),
                index: LogIndex(5), digest: 6, records: 7,
                floor: Sequencer(time: $0, counter: 0, node: .none))
        }
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 2, sequence: 3, mapRevision: Revision(4),
            loopDelay: .zero, disks: [], replicas: [], shards: [], copies: copies, digests: digests,
            silentFollowers: [], backup: BackupReport())
        var writer = ByteWriter()
        heartbeat.encode(into: &writer)
        let read = try ByteReader.decode(writer.take()) { (reader) throws(DatabaseError) in
            try NodeHeartbeat(from: &reader)
        }
        #expect(read == heartbeat)
    }

    @Test func nodeMessages() throws {
        let commands = NodeCommands(
            controllerTerm: Term(2), sequence: 17,
            commands: [
                NodeCommand(id: 1, action: .createReplica(group, ReplicaID(1))),
                NodeCommand(id: 2, action: .nominate(GroupID(4), ReplicaID(1), Term(3))),
                NodeCommand(id: 3, action: .transferLeadership(GroupID(4), to: ReplicaID(2))),
                NodeCommand(id: 4, action: .createShard(shard, .hash(virtualRanges: 8))),
                NodeCommand(id: 5, action: .dropShard(shard)),
                NodeCommand(id: 6, action: .createLearner(group, group.placements[0])),
                NodeCommand(id: 7, action: .addLearner(GroupID(4), group.placements[0])),
                NodeCommand(id: 8, action: .removeLearner(GroupID(4), ReplicaID(9))),
                NodeCommand(id: 9, action: .replaceVoters(GroupID(4), group.placements)),
                NodeCommand(
                    id: 10, action: .removeReplica(GroupID(4), ReplicaID(9), reason: "replaced")),
                NodeCommand(
                    id: 11, action: .shard(GroupID(4), .fence(shard.id, Epoch(9), to: GroupID(5)))),
                NodeCommand(
                    id: 12,
                    action: .reform(
                        GroupID(4), ReplicaID(1), Term(9), voters: [group.placements[0]])),
                NodeCommand(
                    id: 13, action: .setAside(GroupID(4), ReplicaID(9), reason: "revived")),
                NodeCommand(id: 14, action: .write([1, 2, 3])),
                NodeCommand(id: 15, action: .mark(GroupID(4))),
                NodeCommand(
                    id: 16,
                    action: .renewPages(
                        GroupID(4), TableID(5), KeyRange(start: [1], end: [2, 3]))),
                NodeCommand(
                    id: 17,
                    action: .hold(
                        shard, .hash(virtualRanges: 8), ReplicaID(4), placement,
                        QuorumPolicy(conflicts: .keep),
                        isFirst: true)),
                NodeCommand(
                    id: 18,
                    action: .restoreQuorumShard(
                        ShardID(2), ReplicaID(4),
                        from: ArchivedRecords(cluster: 7, table: TableID(5), recoveryPoint: .zero),
                        awaited: [ReplicaID(4), ReplicaID(6)])),
                NodeCommand(id: 19, action: .listShards(GroupID(4))),
                NodeCommand(id: 40, action: .checkSplit(GroupID(4), ShardID(5))),
                NodeCommand(
                    id: 41,
                    action: .checkHandover(ShardID(5), Epoch(3), from: GroupID(4), to: GroupID(6))),
                NodeCommand(id: 20, action: .pauseSnapshot(GroupID(4), ReplicaID(9))),
                NodeCommand(
                    id: 21, action: .snapshotSources(GroupID(4), ReplicaID(9), sources: [NodeID(2)])
                ),
                NodeCommand(
                    id: 22,
                    action: .readFrom(
                        ShardID(2),
                        RestoreSource(
                            cluster: 7, location: "s3://b",
                            secrets: .init(
                                credentials: .init(access: "a", secret: "s", token: "t"), keys: "k"),
                            skipsGaps: true))),
                NodeCommand(id: 23, action: .probeSource(RestoreSource(cluster: 7), object: "o")),
            ])
        let assignment = UploadAssignment(
            group: GroupID(4), number: 5, stored: LogIndex(6), storedTerm: Term(7))
        var withoutDuties = ByteWriter()
        commands.encode(into: &withoutDuties)
        for assignments in [nil, [], [assignment]] {
            var told = commands
            told.assignments = assignments
            try roundTrip(
                told, { $0.encode(into: &$1) }, ends: [withoutDuties.count],
                { (reader) throws(DatabaseError) in try NodeCommands(from: &reader) })
        }
        // Alone, the shortest is also read.
        for command in commands.commands {
            var alone = commands
            alone.commands = [command]
            try roundTrip(
                alone, { $0.encode(into: &$1) },
                { (reader) throws(DatabaseError) in try NodeCommands(from: &reader) })
        }
        var stopped = ReplicaReport(
            group: GroupID(2), replica: ReplicaID(9), role: .follower, state: .failed,
            term: Term(3), lastTerm: Term(3), lastIndex: LogIndex(4), commit: LogIndex(4),
            applied: LogIndex(3), leader: .none, isServing: false)
        stopped.failure = "entry 4 of its log cannot be applied"
        var owner = stopped
        owner.group = GroupID(3)
        owner.role = .leaderless
        owner.failure = ""
        owner.ranges = [
            RangeReport(
                shard: ShardID(1), epoch: Epoch(2), isFilled: true, kept: 3, oldestDelete: 4,
                silent: [ReplicaID(5)])
        ]
        let heartbeat = NodeHeartbeat(
            node: NodeID(1), incarnation: 2, sequence: 3, mapRevision: Revision(4),
            loopDelay: .milliseconds(5),
            disks: [
                DiskReport(
                    path: "d", state: .slow, totalBytes: 1, freeBytes: 2, dataBytes: 3),
                DiskReport(path: "e", state: .full, totalBytes: 1, freeBytes: 0, dataBytes: 1),
            ],
            replicas: [
                ReplicaReport(
                    group: GroupID(1), replica: ReplicaID(2), role: .leader, state: .active,
                    term: Term(3), lastTerm: Term(3), lastIndex: LogIndex(4), commit: LogIndex(4),
                    applied: LogIndex(3), leader: ReplicaID(2), isServing: true), owner, stopped,
            ],
            shards: [ShardReport(shard: ShardID(1), epoch: Epoch(2), bytes: 3, records: 4)],
            silentFollowers: [ReplicaID(7)],
            datedAhead: [DatedAhead(group: GroupID(1), time: .seconds(7_200))])
        var former = heartbeat
        former.datedAhead = []
        var undated = ByteWriter()
        former.encode(into: &undated)
        former.silentFollowers = nil
        // What followed one after the other: the mark, whom leaders do not hear, what is full or failed, and
        // what is dated ahead.
        var writer = ByteWriter()
        former.encode(into: &writer)
        var ends = [writer.bytes.count]
        writer.write(heartbeat.marked)
        ends.append(writer.bytes.count)
        writer.write(list: [ReplicaID(7)]) { writer, replica in writer.write(replica) }
        ends += [writer.bytes.count, undated.bytes.count]
        try roundTrip(
            heartbeat, { $0.encode(into: &$1) }, ends: ends,
            { (reader) throws(DatabaseError) in try NodeHeartbeat(from: &reader) })
        // Behind all that: what shards took up, also when nothing is dated ahead, and how far the data is backed up.
        let heat = Heat(reads: 1, writes: 2, bytes: 3, time: 4)
        var heated = heartbeat
        heated.load = LoadReport(
            groups: [], shards: [], heat: [ShardHeat(shard: ShardID(1), heat: heat)])
        let backup = BackupReport(
            assignments: [
                UploadReport(
                    group: GroupID(1), number: 2, stored: LogIndex(3), storedTerm: Term(4),
                    mark: Sequencer(time: 5, counter: 6, node: NodeID(7)), lag: .seconds(8),
                    gap: LogIndex(2), pagesDue: 9)
            ], lacking: [GroupID(10)], problem: "no room", heldBytes: 11, spooledBytes: 12)
        for (dated, backup) in [
            (heartbeat.datedAhead, nil), ([], nil), (heartbeat.datedAhead, backup), ([], backup),
        ] {
            heated.datedAhead = dated
            heated.backup = backup
            var writer = ByteWriter()
            heated.encode(into: &writer)
            let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
                try NodeHeartbeat(from: &reader)
            }
            #expect(read == heated)
        }
        var storing = heartbeat
        storing.datedAhead = []
        storing.backup = backup
        // The lists in front of it are empty.
        let listEnds = [undated.bytes.count + 4, undated.bytes.count + 8]
        try roundTrip(
            storing, { $0.encode(into: &$1) }, ends: ends + listEnds,
            { (reader) throws(DatabaseError) in try NodeHeartbeat(from: &reader) })
        // As 0.1 sends it.
        former.disks.removeLast()
        former.replicas.removeLast()
        try roundTrip(
            former, { $0.encode(into: &$1) },
            { (reader) throws(DatabaseError) in try NodeHeartbeat(from: &reader) })
        let outcome = CommandOutcome(
            id: 4, controllerTerm: Term(1), error: DatabaseError(.refused, "no"))
        try roundTrip(
            outcome, { $0.encode(into: &$1) },
            { (reader) throws(DatabaseError) in try CommandOutcome(from: &reader) })
        var bare = ByteWriter()
        CommandOutcome.encode([outcome], into: &bare)
        let held = ShardInventory(
            shard: shard, partitioning: .range, ownership: .importing(from: GroupID(2)))
        for shards in [nil, [], [held]] {
            var told = outcome
            told.shards = shards
            try roundTrip(
                [told], { CommandOutcome.encode($0, into: &$1) },
                ends: shards == nil ? [] : [bare.count],
                { (reader) throws(DatabaseError) in try CommandOutcome.list(from: &reader) })
        }
    }

    @Test func lists() throws {
        let request = ListRequest(
            parts: [.init(shard: ShardID(1), epoch: Epoch(2))], from: [1], isFromExclusive: true,
            to: [9], limit: 500)
        try roundTrip(
            request, { $0.encode(into: &$1) },
            { (reader) throws(DatabaseError) in try ListRequest(from: &reader) })
        let page = ListPage(
            count: 1, hasMore: true, lastKey: [5],
            records: [
                ListedRecord(
                    key: [5], value: [6],
                    sequencer: Sequencer(time: 1, counter: 2, node: NodeID(3)))
            ])
        try roundTrip(
            page, { $0.encode(into: &$1) },
            { (reader) throws(DatabaseError) in try ListPage(from: &reader) })
    }

    @Test func tableRequests() throws {
        let create = TableRequest.create(
            name: "t", partitioning: .range, engine: .lsm, replicas: 5, splitPoints: [[1], [2]],
            ifMissing: true)
        let leveled = TableRequest.create(
            name: "t", partitioning: .range, engine: .lsm, replicas: nil, splitPoints: [],
            ifMissing: false, acks: .all)
        let partnered = TableRequest.create(
            name: "t", partitioning: .range, engine: .lsm, replicas: nil, splitPoints: [],
            ifMissing: false, partner: "u")
        let wishes = [
            QuorumTableOptions(),
            QuorumTableOptions(writes: 1, reads: 3, conflicts: .keep, isSloppy: true),
        ]
        let leaderless = wishes.map {
            TableRequest.create(
                name: "t", partitioning: .hash(virtualRanges: 8), engine: .lsm, replicas: 3,
                splitPoints: [], ifMissing: false, quorum: $0)
        }
        for request in [create, leveled, partnered, .number] + leaderless {
            try roundTrip(
                request, { $0.encode(into: &$1) },
                { (reader) throws(DatabaseError) in try TableRequest(from: &reader) })
        }
    }

    @Test func aTableWithoutALeaderAsksForMajoritiesUnlessItSaysSo() throws {
        #expect(
            try QuorumTableOptions().policy(copies: 5)
                == QuorumPolicy(copies: 5, writes: 3, reads: 3))
        #expect(
            try QuorumTableOptions(writes: 3).policy(copies: 3) == QuorumPolicy(writes: 3))
        #expect(throws: DatabaseError.self) { try QuorumTableOptions(writes: 1).policy(copies: 3) }
    }

    @Test func tablesWithOptionsSayMoreBehindTheirState() throws {
        func table(_ acks: WriteAcks) -> Table {
            Table(
                id: TableID(3), name: "t", partitioning: .range, engine: .lsm, replicas: 3,
                state: .active, acks: acks)
        }
        func encoded(_ table: Table) -> Bytes {
            var writer = ByteWriter()
            table.encode(into: &writer)
            return writer.take()
        }
        let decode = { (reader: inout ByteReader) throws(DatabaseError) in try Table(from: &reader)
        }
        for acks in WriteAcks.allCases {
            try roundTrip(table(acks), { $0.encode(into: &$1) }, decode)
        }
        var leaderless = table(.majority)
        leaderless.quorum = QuorumPolicy(copies: 5, writes: 4, reads: 3, isSloppy: true)
        try roundTrip(leaderless, { $0.encode(into: &$1) }, decode)
        var converted = table(.majority)
        converted.isConvertedHash = true
        try roundTrip(converted, { $0.encode(into: &$1) }, decode)
        var swapped = leaderless
        swapped.renamedAt = 1_800_000_000_000
        try roundTrip(swapped, { $0.encode(into: &$1) }, decode)
        var colocated = table(.majority)
        colocated.colocation = Colocation(set: 4)
        colocated.colocation?.client = "shop"
        colocated.colocation?.isDisplaced = true
        try roundTrip(colocated, { $0.encode(into: &$1) }, decode)
        var newest = swapped
        newest.transactionScope = .shard
        try roundTrip(newest, { $0.encode(into: &$1) }, decode)
        newest.creator = 5
        // What the first release writes, and reads.
        #expect(encoded(table(.majority)).last == Table.State.active.rawValue)
        // A newer program may have one more option.
        var newer = encoded(newest)
        newer[newer.count - 31] += 1
        newer += [9]
        #expect(try ByteReader.decode(newer, decode) == newest)
    }

    @Test func whatDependsOnTheRecordBeforeItNeedsAMajority() throws {
        func acks(_ code: OperationCode, _ flags: OperationFlags, expected: Sequencer? = nil) throws
            -> WriteAcks
        {
            var writer = ByteWriter()
            let nothing = UnsafeRawBufferPointer(start: nil, count: 0)
            writer.writeOperation(
                group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: code, flags: flags,
                expected: expected, key: nothing, value: nothing)
            return try writer.bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                return try ClientOperation(from: &reader).acks
            }
        }
        #expect(try acks(.put, .acksLeader) == .leader)
        #expect(try acks(.put, [.acksLeader, .wantsPrevious]) == .majority)
        #expect(try acks(.put, .acksLeader, expected: .zero) == .majority)
        #expect(try acks(.delete, .acksLeader) == .majority)
        #expect(try acks(.update, .acksLeader) == .majority)
        #expect(try acks(.update, .acksAll) == .all)
        #expect(try acks(.put, []) == .majority)
    }

    @Test func operationsAreReadWhereTheyLie() throws {
        var writer = ByteWriter()
        let key: Bytes = [1, 2, 3]
        let value: Bytes = [4, 5]
        let expected = Sequencer(time: 7, counter: 8, node: NodeID(9))
        key.withUnsafeBytes { key in
            value.withUnsafeBytes { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: .put,
                    flags: .wantsPrevious, expected: expected, key: key, value: value)
            }
        }
        try writer.bytes.withUnsafeBytes { bytes in
            var reader = ByteReader(bytes)
            let operation = try ClientOperation(from: &reader)
            #expect(reader.isAtEnd)
            #expect(operation.group == GroupID(1))
            #expect(operation.shard == ShardID(2))
            #expect(operation.epoch == Epoch(3))
            #expect(operation.flags == [.wantsPrevious, .conditional])
            #expect(operation.expected == expected)
            #expect(Bytes(operation.key) == key)
            #expect(Bytes(operation.value) == value)
            #expect(operation.bytes.count == writer.bytes.count)
        }
    }

    /// Whatever a client may send is read, and nothing longer.
    @Test(arguments: [
        (OperationCode.put, Limits.valueBytesMax), (.delete, Limits.valueBytesMax),
        (.get, Limits.valueBytesMax), (.list, Limits.listRequestBytesMax),
    ])
    func operationsHaveBounds(code: OperationCode, valueBytesMax: Int) {
        func isRead(key: Int, value: Int) -> Bool {
            var writer = ByteWriter()
            Bytes(repeating: 1, count: key).withUnsafeBytes { key in
                Bytes(repeating: 2, count: value).withUnsafeBytes { value in
                    writer.writeOperation(
                        group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: code, key: key,
                        value: value)
                }
            }
            return writer.bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                return (try? ClientOperation(from: &reader)) != nil
            }
        }
        #expect(isRead(key: Limits.keyBytesMax, value: valueBytesMax))
        #expect(!isRead(key: Limits.keyBytesMax + 1, value: 0))
        #expect(!isRead(key: 0, value: valueBytesMax + 1))
    }

    /// The bounds of a page may be two keys of the largest size, over all shards of a table.
    @Test func theLongestListFitsAnOperation() {
        let key = Bytes(repeating: 1, count: Limits.keyBytesMax)
        let part = ListRequest.Part(shard: ShardID(1), epoch: Epoch(1))
        var value = ByteWriter()
        ListRequest(
            parts: Array(repeating: part, count: Limits.initialShardsMax), from: key,
            isFromExclusive: true, to: key, limit: 1
        ).encode(into: &value)
        var writer = ByteWriter()
        value.bytes.withUnsafeBytes {
            writer.writeOperation(
                group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: .list,
                key: UnsafeRawBufferPointer(start: nil, count: 0), value: $0)
        }
        #expect(throws: Never.self) {
            try writer.bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                _ = try ClientOperation(from: &reader)
            }
        }
    }

    /// A length without the bytes costs nothing.
    @Test func aLengthThatIsNotThereIsRefused() {
        var writer = ByteWriter()
        let empty = UnsafeRawBufferPointer(start: nil, count: 0)
        writer.writeOperation(
            group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: .put, key: empty,
            value: empty)
        writer.patch(.max, at: 16)
        let bytes = writer.bytes
        #expect(throws: DatabaseError.self) {
            try bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                _ = try ClientOperation(from: &reader)
            }
        }
    }

    @Test func onlyARequestForAListMayBeLongerThanAValue() {
        let long = Bytes(repeating: 0, count: Limits.valueBytesMax + 1)
        for (code, isTaken) in [(OperationCode.list, true), (OperationCode.put, false)] {
            var writer = ByteWriter()
            long.withUnsafeBytes { value in
                writer.writeOperation(
                    group: GroupID(1), shard: ShardID(2), epoch: Epoch(3), code: code,
                    key: UnsafeRawBufferPointer(start: nil, count: 0), value: value)
            }
            let isRead = writer.bytes.withUnsafeBytes { bytes in
                var reader = ByteReader(bytes)
                return (try? ClientOperation(from: &reader)) != nil
            }
            #expect(isRead == isTaken, "\(code)")
        }
    }
}

@Suite struct PartitioningTests {
    @Test func virtualRangesShareTheKeysEvenly() {
        let partitioning = Partitioning.hash(virtualRanges: 64)
        var counts = [Int](repeating: 0, count: 64)
        for number in 0..<64_000 {
            let key = Bytes("key:\(number)".utf8)
            counts[Int(key.withUnsafeBytes { partitioning.virtualRange(of: $0) })] += 1
        }
        #expect(counts.allSatisfy { $0 > 800 && $0 < 1_200 }, "\(counts)")
    }

    @Test func routedRangesOfVirtualRangesTile() {
        for count in [2, 3, 64, 300] as [UInt16] {
            let partitioning = Partitioning.hash(virtualRanges: count)
            let shards = (0..<count).map {
                Shard(
                    id: ShardID(UInt32($0) + 1), table: TableID(1),
                    range: partitioning.routedRange(ofVirtualRange: $0), group: GroupID(1),
                    epoch: Epoch(1), state: .active)
            }
            let index = ShardIndex(tiling: shards)
            #expect(index?.count == Int(count))
            for number in 0..<1_000 {
                let key = Bytes("k\(number)".utf8)
                let expected = key.withUnsafeBytes { partitioning.virtualRange(of: $0) }
                let routed = key.withUnsafeBytes { partitioning.routedKey($0) }
                let found = routed.withUnsafeBytes { index?.locate($0) }
                #expect(found?.shard == ShardID(UInt32(expected) + 1))
            }
        }
    }

    /// Stored data depends on this hash: it may never change.
    @Test func theHashIsPinned() {
        let hashes = ["", "a", "stocks", "0123456789abcdef"].map { text in
            Bytes(text.utf8).withUnsafeBytes { stableHash($0) }
        }
        #expect(hashes == pinnedHashes, "\(hashes)")
    }
}

private let pinnedHashes: [UInt64] = [
    2_737_183_428_366_584_608, 2_813_319_537_248_118_479, 8_952_199_326_745_932_829,
    308_572_448_194_739_456,
]
