import KVBase
import NodeCore
import ReplicationCore
import ShardCore
import Testing

@Suite struct GroupStateTests {
    private let membership = Membership(voters: [Member(replica: ReplicaID(1), node: NodeID(1))])

    private func owned(_ id: UInt32, epoch: UInt32 = 1) -> OwnedShard {
        OwnedShard(
            shard: Shard(
                id: ShardID(id), table: TableID(1), range: .all, group: GroupID(1),
                epoch: Epoch(epoch), state: .active), partitioning: .range)
    }

    private func create(_ state: inout GroupState, _ shard: OwnedShard) throws {
        _ = try state.apply(.createShard(shard), sequencer: .zero)
    }

    private func drop(_ state: inout GroupState, _ shard: OwnedShard) throws -> OwnedShard? {
        try state.apply(.dropShard(shard.shard), sequencer: .zero).garbage
    }

    @Test func aShardIsOwnedFromCreationToDrop() throws {
        var state = GroupState(membership: membership)
        #expect(throws: DatabaseError.self) { try state.owned(ShardID(1), Epoch(1)) }
        try create(&state, owned(1))
        #expect(try state.owned(ShardID(1), Epoch(1)) == owned(1))
        #expect(throws: DatabaseError.self) { try state.owned(ShardID(1), Epoch(2)) }
        let dropped = try drop(&state, owned(1))
        #expect(dropped == owned(1))
        #expect(throws: DatabaseError.self) { try state.owned(ShardID(1), Epoch(1)) }
    }

    @Test func repeatedCommandsChangeNothing() throws {
        var state = GroupState(membership: membership)
        try create(&state, owned(1))
        try create(&state, owned(1))
        #expect(state.shards.count == 1)
        _ = try drop(&state, owned(1))
        let repeated = try drop(&state, owned(1))
        #expect(repeated == nil)
    }

    @Test func commandsOfAnotherEpochAreFenced() throws {
        var state = GroupState(membership: membership)
        try create(&state, owned(1, epoch: 5))
        #expect(throws: DatabaseError.self) { try create(&state, owned(1, epoch: 4)) }
        #expect(throws: DatabaseError.self) { try drop(&state, owned(1, epoch: 4)) }
        #expect(try state.owned(ShardID(1), Epoch(5)) == owned(1, epoch: 5))
    }

    @Test(arguments: [0, 200, 2_000, Limits.keyBytesMax])
    func aGroupTakesNoMoreShardsThanAFrameCarries(keyBytes: Int) throws {
        var state = GroupState(membership: membership)
        var refusal: DatabaseError?
        var id: UInt32 = 0
        while refusal == nil {
            id += 1
            var shard = owned(id)
            shard.shard.range = KeyRange(start: Bytes(repeating: 1, count: keyBytes), end: nil)
            do {
                try create(&state, shard)
            } catch {
                refusal = error as? DatabaseError
                break
            }
        }
        #expect(refusal?.code == .tooLarge)
        #expect(state.shards.count == Int(id) - 1)
        #expect(state.shards.count <= Limits.groupShardsMax)
        var writer = ByteWriter()
        state.encode(into: &writer)
        // With room for a chunk of records.
        #expect(writer.count <= Limits.frameBytesMax - (4 << 20))
        // Nothing is lost by the refusal: what is there can go, and then there is room again.
        _ = try drop(&state, owned(1))
        try create(&state, owned(id))
        #expect(state.shards.count == Int(id) - 1)
    }

    /// Applying refuses long bounds only, as it always did: the leader sees to the short ones.
    @Test func shortBoundsDoNotFillAGroupThatLongOnesFilled() throws {
        var state = GroupState(membership: membership)
        var held = 0
        func fill(keyBytes: Int) throws -> DatabaseError {
            while true {
                var shard = owned(UInt32(state.shards.count) + 1)
                shard.shard.range = KeyRange(
                    start: Bytes(repeating: 1, count: keyBytes),
                    end: Bytes(repeating: 2, count: keyBytes))
                let command = LogCommand.createShard(shard)
                if let objection = state.objection(to: command, held: held) { return objection }
                try create(&state, shard)
                held += 80 + 2 * keyBytes
            }
        }
        for keyBytes in [Limits.keyBytesMax, 20_000, 128] {
            #expect(try fill(keyBytes: keyBytes).code == .tooLarge)
        }
        #expect(held == state.byteCount)
        var writer = ByteWriter()
        state.encode(into: &writer)
        #expect(writer.count <= Limits.frameBytesMax - (4 << 20))
        // What is there already needs no room.
        let present = try #require(state.shards[ShardID(1)])
        #expect(state.objection(to: .createShard(present), held: held) == nil)
    }

    @Test func survivesItsEncoding() throws {
        var state = GroupState(membership: membership)
        for id in 1...20 as ClosedRange<UInt32> { try create(&state, owned(id)) }
        var writer = ByteWriter()
        state.encode(into: &writer)
        let position = LogPosition(index: LogIndex(9), term: Term(2))
        let floor = Sequencer(time: 5, counter: 6, node: NodeID(7))
        let read = try ByteReader.decode(writer.bytes) { (reader) throws(DatabaseError) in
            try GroupState(from: &reader, applied: position, floor: floor)
        }
        #expect(Array(read.shards.elements) == Array(state.shards.elements))
        #expect(read.membership == membership)
        #expect(read.applied == position)
        #expect(read.floor == floor)
    }
}

@Suite struct TouchedKeysTests {
    @Test func comparesKeysNotHashes() {
        var touched = TouchedKeys()
        let keys: [Bytes] = [[1], [2], [3, 3]]
        // All under one hash: a collision.
        for (position, key) in keys.enumerated() {
            key.withUnsafeBytes { touched.record($0, hash: 42, .put(at: position)) }
        }
        keys[1].withUnsafeBytes { touched.record($0, hash: 42, .deleted) }
        func effect(_ key: Bytes) -> TouchedKeys.Effect? {
            key.withUnsafeBytes { touched.effect(on: $0, hash: 42) }
        }
        #expect(effect(keys[0]) == .put(at: 0))
        #expect(effect(keys[1]) == .deleted)
        #expect(effect(keys[2]) == .put(at: 2))
        #expect(effect([9]) == nil)
        touched.removeAll()
        #expect(effect(keys[0]) == nil)
    }

    @Test func whatWasMarkedCanBeTakenBack() {
        var touched = TouchedKeys()
        func record(_ key: Bytes, _ effect: TouchedKeys.Effect) {
            // Two hashes for all keys.
            key.withUnsafeBytes { touched.record($0, hash: UInt64(key[0] % 2), effect) }
        }
        func effects() -> [TouchedKeys.Effect?] {
            (0..<8 as Range<UInt8>).map { first in
                [first, 7].withUnsafeBytes { touched.effect(on: $0, hash: UInt64(first % 2)) }
            }
        }
        for first in 0..<4 as Range<UInt8> { record([first, 7], .put(at: Int(first))) }
        let before = effects()
        for _ in 0..<2 {
            touched.mark()
            record([1, 7], .deleted)
            record([1, 7], .put(at: 9))
            for first in 4..<8 as Range<UInt8> { record([first, 7], .deleted) }
            #expect(effects()[1] == .put(at: 9) && effects()[7] == .deleted)
            touched.rollBack()
            #expect(effects() == before)
        }
        touched.mark()
        record([5, 7], .put(at: 5))
        touched.keep()
        #expect(effects()[5] == .put(at: 5))
    }

    /// Many keys, under few hashes: places run into each other, and there are more and more of them.
    @Test func aLargeBatchIsKnownAndTakenBack() {
        var touched = TouchedKeys()
        func key(_ number: Int) -> Bytes { Bytes("key \(number)".utf8) }
        func hash(_ number: Int) -> UInt64 { UInt64(number % 50) }
        func record(_ numbers: Range<Int>, _ effect: TouchedKeys.Effect) {
            for number in numbers {
                key(number).withUnsafeBytes { touched.record($0, hash: hash(number), effect) }
            }
        }
        func areAll(_ numbers: Range<Int>, _ effect: TouchedKeys.Effect?) -> Bool {
            numbers.allSatisfy { number in
                key(number).withUnsafeBytes { touched.effect(on: $0, hash: hash(number)) } == effect
            }
        }
        for _ in 0..<2 {
            record(0..<100, .put(at: 1))
            touched.mark()
            record(50..<500, .deleted)
            #expect(areAll(0..<50, .put(at: 1)) && areAll(50..<500, .deleted))
            touched.rollBack()
            #expect(areAll(0..<100, .put(at: 1)) && areAll(100..<500, nil))
            touched.removeAll()
            #expect(areAll(0..<500, nil))
        }
    }

    /// A shard that left and came back in one batch: what it wrote before it left is not there any more.
    @Test func aDeletedRangeForgetsWhatWasWrittenBefore() {
        var touched = TouchedKeys()
        func record(_ key: Bytes) {
            key.withUnsafeBytes { touched.record($0, hash: stableHash($0), .put(at: 1)) }
        }
        func isWritten(_ key: Bytes) -> Bool {
            key.withUnsafeBytes { touched.effect(on: $0, hash: stableHash($0)) } == .put(at: 1)
        }
        for key: Bytes in [[1], [2], [3]] { record(key) }
        touched.recordDeletion(of: KeyRange(start: [2], end: [3]))
        #expect(isWritten([1]) && !isWritten([2]) && isWritten([3]))
        record([2])
        #expect(isWritten([2]))
    }
}

@Suite struct StorageLayoutTests {
    @Test func keysSortAsTheirRoutedKeys() {
        let key = StorageKey()
        let store = StoreID(3)
        var previous: Bytes = []
        for text in ["", "a", "aa", "b", "ba"] {
            Bytes(text.utf8).withUnsafeBytes { key.set(store, TableID(2), .range, key: $0) }
            let bytes = Bytes(key.bytes)
            #expect(compareBytes(previous, bytes) < 0)
            #expect(bytes == StorageLayout.key(store, TableID(2), Bytes(text.utf8)))
            let range = StorageLayout.range(store, TableID(2), .all)
            #expect(range.contains(bytes))
            #expect(!StorageLayout.range(store, TableID(1), .all).contains(bytes))
            previous = bytes
        }
    }

    @Test func hashKeysCarryTheirVirtualRange() {
        let key = StorageKey()
        let partitioning = Partitioning.hash(virtualRanges: 16)
        Bytes("stocks".utf8).withUnsafeBytes { raw in
            key.set(StoreID(1), TableID(1), partitioning, key: raw)
            #expect(Bytes(key.routedKey) == partitioning.routedKey(raw))
        }
    }

    /// The promise of DESIGN: at most 30 bytes of overhead per record.
    @Test func overheadIsWithinThirtyBytes() {
        #expect(StorageLayout.recordOverheadMax <= 30)
        #expect(StorageLayout.recordOverheadMax == 27)
    }

    @Test func catalogKeysParse() {
        let key = StorageLayout.catalogKey(GroupID(7), ReplicaID(9))
        let parsed = key.withUnsafeBytes { StorageLayout.parseCatalogKey($0) }
        #expect(parsed?.0 == GroupID(7))
        #expect(parsed?.1 == ReplicaID(9))
        #expect(StorageLayout.catalogRange.contains(key))
        #expect([1, 2].withUnsafeBytes { StorageLayout.parseCatalogKey($0) } == nil)
    }
}
